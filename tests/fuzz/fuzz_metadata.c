/* metadata.yaml of an uploaded image: what was parsed can be written, and parses to the same value. */
#include "fuzz.h"
#include "server/lib/templates/metadata.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct error err = ERROR_INIT;
    json_t *metadata = NULL, *again = NULL;
    if (metadata_read((const char *)data, len, &metadata, &err) != STATUS_OK) {
        must_tell(err);
        must(metadata == NULL);
        return 0;
    }
    struct buf yaml = {0};
    if (metadata_write(metadata, &yaml, &err) == STATUS_OK) {
        must(metadata_read(yaml.data, yaml.len, &again, &err) == STATUS_OK);
        must(json_equal(metadata, again));
    } else {
        must_tell(err);
    }
    buf_free(&yaml);
    json_decref(again);
    json_decref(metadata);
    return 0;
}
