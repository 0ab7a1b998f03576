/* See volume_ids.h. The files of a shifted volume keep the owners that they have on the disk, normally those of the
 * host's default map, and each container gets an idmapped mount from that map to its own. A container can therefore
 * never create a set-user-ID file that belongs to the host's root, and the key can be changed without touching files.
 */
#include "volume_ids.h"

#include "idmaps.h"
#include "server/agent/system/host_context.h"
#include <stdlib.h>
#include <unistd.h>

void volume_ids__new(const struct host *host, const VolumeSpec *volume, struct id_ranges *out)
{
    if (!volume->unmapped) {
        id_ranges_plain(out, host->map.uid, host->map.gid, host->map.size);
    }
}

static bool change_was_interrupted(const char *path)
{
    char *plan = xasprintf("%s/" VOLUME_SHIFT, path);
    const bool exists = access(plan, F_OK) == 0;
    free(plan);
    return exists;
}

bool volume_ids__need_change(const struct host *host, const VolumeSpec *volume, const char *path,
                             const struct id_ranges *container)
{
    if (volume->shifted || volume->unmapped) {
        return change_was_interrupted(path);
    }
    return !idmap__has(host, path, container);
}

int volume_ids__record_unmapped(const struct host *host, const VolumeSpec *volume, const char *path, struct error *err)
{
    if (!volume->unmapped || change_was_interrupted(path)) {
        return STATUS_OK;
    }
    return idmap__record(host, path, &(const struct id_ranges){0}, err);
}

int volume_ids__for_mount(const struct host *host, const VolumeSpec *volume, const char *path,
                          const struct id_ranges *container, json_t **out, struct error *err)
{
    struct id_ranges disk = {0};
    struct id_ranges mount = {0};
    *out = NULL;
    if (!volume->shifted) {
        /* A snapshot from before security.unmapped was set may have been restored. */
        return volume_ids__record_unmapped(host, volume, path, err);
    }
    if (id_ranges_of_volume(path, host->map.size, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!id_ranges_equal(&disk, container)) {
        id_ranges_compose(&disk, container, &mount);
        *out = id_ranges_json(&mount);
    }
    id_ranges_free(&disk);
    id_ranges_free(&mount);
    return STATUS_OK;
}
