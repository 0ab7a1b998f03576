/* The entry of a custom DNS record: its type, a newline, and its value. */
#include "fuzz.h"
#include "server/services/nameserver/wire.h"
#include "server/services/zones/entries.h"

struct daemon *the_daemon; /* main.c is not linked */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *type = xasprintf("%.*s", (int)len, len > 0 ? (const char *)data : "");
    char *value = strchr(type, '\n');
    if (value != NULL) {
        *value++ = '\0';
        Covey__V1__NetworkZoneRecordEntry entry = {.type = type, .value = value};
        Covey__V1__NetworkZoneRecordEntry *entries[] = {&entry};
        const Covey__V1__NetworkZoneRecord record = {.name = "a", .entries = entries, .n_entries = 1};
        struct error err = ERROR_INIT;
        struct buf wire = {0};
        if (zone_record_encode("z.test", &record, &wire, &err) == STATUS_OK) {
            struct dns_record one;
            size_t end = 0;
            must(dns_record_next(wire.data, wire.len, &end, &one) && end == wire.len); /* exactly one record */
            must(one.size <= DNS_RECORD_BYTES_MAX && one.type != LDNS_RR_TYPE_SOA);
        } else {
            must_tell(err);
        }
        buf_free(&wire);
    }
    free(type);
    return 0;
}
