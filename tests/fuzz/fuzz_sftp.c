/* The fields of an SFTP request: an ID, a path, attributes, an offset and data. No request is executed. */
#include "fuzz.h"
#include "server/helpers/instance/files/sftp_wire.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct sftp_wire wire = {.at = data, .end = data + len};
    uint32_t size = 0;
    wire.id = sftp__take_u32(&wire);
    char *path = sftp__take_path(&wire);
    const struct attributes attributes = sftp__take_attributes(&wire);
    sftp__take_u64(&wire);
    const uint8_t *bytes = sftp__take_bytes(&wire, &size);
    must(*path != '\0' && attributes.mode <= 07777);
    must(bytes >= data && bytes + size <= wire.end && wire.at <= wire.end && (!wire.bad || size == 0));
    free(path);
    return 0;
}
