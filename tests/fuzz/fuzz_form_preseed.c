/* The preseed file of `covey cluster form`. */
#include "client/cli/admin/form/preseed_file.h"
#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct error err = ERROR_INIT;
    json_t *preseed = form_preseed_parse((const char *)data, len, &err);
    if (preseed == NULL) {
        must_tell(err);
        return 0;
    }
    struct disk_filter filter;
    must(form_preseed_disk_filter(preseed, &filter, &err) == STATUS_OK);
    const json_t *hosts = json_object_get(preseed, "hosts");
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        const json_t *host = json_array_get(hosts, i);
        must(form_preseed_host(preseed, json_string_value(json_object_get(host, "name"))) == host);
    }
    json_decref(preseed);
    return 0;
}
