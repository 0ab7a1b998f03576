/* See volume_ids.h. The files of a shifted volume keep the owners that they have on the disk, normally those of the
 * host's default map, and each container gets an idmapped mount from that map to its own. A container can therefore
 * never create a set-user-ID file that belongs to the host's root, and the key can be changed without touching files.
 */
#include "volume_ids.h"

#include "idmaps.h"
#include "limit_margin.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/host_context.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

void volume_ids__new(const struct host *host, const VolumeSpec *volume, struct id_ranges *out)
{
    if (!volume->unmapped) {
        id_ranges_plain(out, host->map.uid, host->map.gid, host->map.size);
    }
}

int volume_ids__set_initial(const VolumeSpec *volume, const char *path, const struct id_ranges *ids, struct error *err)
{
    const bool has_mode = volume->_initial_mode_case != 0;
    if (volume->initial_uid == 0 && volume->initial_gid == 0 && !has_mode) {
        return STATUS_OK;
    }
    const int64_t uid = id_ranges_outside(ids, false, volume->initial_uid);
    const int64_t gid = id_ranges_outside(ids, true, volume->initial_gid);
    if (uid < 0 || gid < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is outside the UID/GID map of containers",
                         uid < 0 ? "initial.uid" : "initial.gid");
    }
    char *root = xasprintf("%s/rootfs", path);
    const int fd = open(root, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    const bool set = fd >= 0 && fchown(fd, (uid_t)uid, (gid_t)gid) == 0 &&
                     (!has_mode || fchmod(fd, volume->initial_mode) == 0) && fsync(fd) == 0;
    const int status = set ? STATUS_OK : error_errno(err, errno, "Failed to set the owner and mode of the volume");
    if (fd >= 0) {
        close(fd);
    }
    free(root);
    return status;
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
    AUTO(limit_margin__end) struct limit_margin margin = {0};
    const struct id_ranges none = {0};
    if (!volume->unmapped || change_was_interrupted(path) || idmap__has(host, path, &none)) {
        return STATUS_OK;
    }
    limit_margin__begin(&margin, host, path, MARGIN_IN_USE, 0);
    return idmap__record(host, path, &none, err);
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
