/* See partition_table.h. The table is untrusted, so covey-archive reads it. */
#include "partition_table.h"

#include "machine_volume.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/model/machines/disk_signature.h"
#include <unistd.h>

int partition_table__follow_growth(struct host *host, const char *volume, struct error *err)
{
    uint8_t sector[DISK_SECTOR_BYTES];
    int fd = -1;
    if (machine_volume__open_disk(volume, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_table = pread(fd, sector, sizeof sector, 0) == sizeof sector && disk_has_boot_signature(sector);
    close(fd);
    return has_table ? host__helper(host, "disk-move-gpt", json_pack("{s:s}", "target", volume), HELPER_METADATA_MS_MAX,
                                    NULL, err)
                     : STATUS_OK;
}
