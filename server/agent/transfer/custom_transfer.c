/* See custom_transfer.h. Blocks on the disk and the network. */
#include "custom_transfer.h"

#include "disk_stream.h"
#include "received_owners.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/inner.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/host_context.h"
#include <stdlib.h>
#include <unistd.h>

int custom__send(struct host *host, const struct custom_transfer *how, const char *folder,
                 const struct rsync_lane *lane, struct error *err)
{
    struct id_ranges ids;
    if (how->disk) {
        return disk_stream__send(folder, how->extents, lane, err);
    }
    if (id_ranges_of_volume(folder, host->map.size, &ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct rsync_job job = {.volume = folder, .own = how->own, .options = how->options, .custom = &ids};
    int status = rsync__exchange(host, &job, lane, err);
    id_ranges_free(&ids);
    return status;
}

/* Another covey sends the IDs that containers see, and rsync maps them as it writes. LXD and Incus send the IDs on
 * their disk, which may not fit a single map, so those files are received unchanged and shifted afterwards. */
static int receive_files(struct host *host, const struct custom_transfer *how, const char *folder,
                         const struct id_ranges *disk, const struct rsync_lane *lane, struct error *err)
{
    const struct id_ranges unmapped = {0};
    const struct rsync_job job = {.volume = folder,
                                  .receives = true,
                                  .devices = disk->count == 0,
                                  .own = how->own,
                                  .options = how->options,
                                  .custom = how->own ? disk : &unmapped,
                                  .links = how->links};
    if (rsync__exchange(host, &job, lane, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *sender = str_empty(how->snapshot_ids) ? how->ids : how->snapshot_ids;
    return how->own ? STATUS_OK : received_owners__shift(host, folder, sender, disk, err);
}

/* A raw image gets the data directly, so it needs no space in the volume's file system. */
static int receive_disk(struct host *host, const struct custom_transfer *how, const char *folder,
                        const struct rsync_lane *lane, struct error *err)
{
    struct pool pool;
    const bool ready = pool__open(host, how->volume->pool, &pool, err) == STATUS_OK &&
                       raw_image__create_early(&pool, folder, err) == STATUS_OK;
    pool__close(&pool);
    return ready ? disk_stream__receive(folder, how->extents, disk__size(folder), lane, err) : (int)err->code;
}

int custom__receive(struct host *host, const struct custom_transfer *how, const char *folder, const char *former,
                    const struct rsync_lane *lane, struct error *err)
{
    struct id_ranges disk = {0};
    char *files = xasprintf("%s/rootfs", folder);
    const bool empty = how->disk ? disk__size(folder) < 0 : access(files, F_OK) < 0; /* `rootfs` may be a mount */
    free(files);
    int status = !empty           ? STATUS_OK
                 : former != NULL ? volumes__copy_files(host, former, folder, NULL, true, err)
                                  : volumes__fill_empty(host, how->volume, folder, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (how->disk) {
        return receive_disk(host, how, folder, lane, err);
    }
    if (inner__prepare(host, how->volume->pool, folder, how->inner, how->volume->quota, err) != STATUS_OK ||
        id_ranges_of_volume(folder, host->map.size, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    status = receive_files(host, how, folder, &disk, lane, err);
    id_ranges_free(&disk);
    if (status != STATUS_OK) {
        return status;
    }
    return inner__finish(host, how->volume->pool, folder, how->inner, err);
}
