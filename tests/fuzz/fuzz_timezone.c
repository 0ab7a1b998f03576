/* A compiled file of the time zone database. */
#include "fuzz.h"
#include "server/model/timezone.c" // NOLINT(bugprone-suspicious-include): the parser is private
#include <stdcountof.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static const int64_t times_s[] = {0, 1700000000, 1800000000, 9000000000};
    struct zone zone = {0};
    buf_add(&zone.file, data, len);
    if (parse_file(&zone)) {
        for (size_t i = 0; i < countof(times_s); i++) {
            const struct zone_offset offset = timezone_offset(&zone, times_s[i]);
            must(memchr(offset.abbreviation, '\0', sizeof offset.abbreviation) != NULL);
        }
    }
    buf_free(&zone.file);
    return 0;
}
