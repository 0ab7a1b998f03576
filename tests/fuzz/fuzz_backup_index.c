/* An uploaded backup of an instance or a volume, as the helper's confined child reads it. */
#include "fuzz.h"
#include "server/helpers/archive/backups/backup_index.c" // NOLINT(bugprone-suspicious-include): the parser is private

#include <sys/mman.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct read_job job = {.archive = memfd_create("backup", MFD_CLOEXEC)};
    struct error err = ERROR_INIT;
    json_t *out = json_object();
    must(job.archive >= 0 && pwrite(job.archive, data, len, 0) == (ssize_t)len);
    if (read_index(&job, out, &err) != STATUS_OK) {
        must_tell(err);
    } else {
        must(json_object_get(json_object_get(out, "index"), "config") != NULL);
    }
    json_decref(out);
    close(job.archive);
    return 0;
}
