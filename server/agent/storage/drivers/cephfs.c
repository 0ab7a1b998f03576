/* The `cephfs` driver: custom volumes are directories of a CephFS, with its quotas and snapshots; see share.h for the
 * layout. Any thread. */
#include "cephfs.h"

#include "sizes.h"
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#define SNAPSHOT_LIMIT "; copies and backups need one too, so delete a snapshot or raise Ceph's mds_max_snaps_per_dir"
#define PERMISSIONS "; the Ceph user needs the permissions rwps, and the pool's path must not be inside a subvolume"

/* In a subvolume, instances cannot create snapshots, which would escape the quota and prevent its removal. */
static int mark_subvolume(const char *path, struct error *err)
{
    if (setxattr(path, "ceph.dir.subvolume", "1", 1, 0) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to create the volume: %s" PERMISSIONS,
                         strerrordesc_np(errno));
    }
    return STATUS_OK;
}

static int create_snapshot(const char *path, struct error *err)
{
    if (mkdir(path, 0700) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to create the snapshot: %s%s", strerrordesc_np(errno),
                         errno == EMLINK ? SNAPSHOT_LIMIT : PERMISSIONS);
    }
    return STATUS_OK;
}

const struct share_kind share_cephfs = {
    .settings_file = ".covey-cephfs",
    .wait = {.limit_ms = CEPHFS_TAKEOVER_MS, .again_ms = CEPHFS_TAKEOVER_MS, .may_mount = true},
    .configure = cephfs__configure,
    .pack = cephfs__pack,
    .unpack = cephfs__unpack,
    .check = cephfs__check,
    .report_silence = cephfs__report_silence,
    .set_up_directory = mark_subvolume,
    .create_snapshot = create_snapshot,
};

/* ---- sizes ---- */

static int64_t read_number(const char *path, const char *attribute)
{
    char text[32] = "";
    int64_t number = -1;
    if (getxattr(path, attribute, text, sizeof text - 1) <= 0 || parse_i64(text, 0, INT64_MAX, &number) != 0) {
        return -1;
    }
    return number;
}

static int64_t used_bytes(const char *path)
{
    return read_number(path, "ceph.dir.rbytes");
}

static int64_t limit_bytes(const char *path)
{
    return read_number(path, "ceph.quota.max_bytes");
}

/* The quota is on the directory above `rootfs`, where no instance can change it. Ceph 18 needs a multiple of 4 KiB. */
static int resize_volume(const char *path, int64_t bytes, struct error *err)
{
    enum { BLOCK_BYTES = 4096 };
    char text[32];
    snprintf(text, sizeof text, "%" PRId64, (bytes / BLOCK_BYTES + (bytes % BLOCK_BYTES != 0)) * BLOCK_BYTES);
    if (setxattr(path, "ceph.quota.max_bytes", text, strlen(text), 0) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to set the volume's quota: %s" PERMISSIONS,
                         strerrordesc_np(errno));
    }
    return STATUS_OK;
}

const struct storage_driver driver_cephfs = {
    .name = "cephfs",
    .shared = true,
    .concurrent = true,
    .usable = cephfs__usable,
    .folder = pool_dir__default_for,
    .create = cephfs__create,
    .remove = cephfs__remove,
    .update = cephfs__update,
    .space = cephfs__space,
    .volume_make = share__create_volume,
    .volume_snapshot = share__snapshot_volume,
    .volume_remove = share__remove_volume,
    .volume_resize = resize_volume,
    .volume_used = used_bytes,
    .volume_sizes = cephfs__volume_sizes,
    .volume_limit = limit_bytes,
    .volume_open_disk = disk_file__open,
    .volume_share = share__publish_volume,
    .volume_unshare = share__withdraw_volume,
    .volume_forget = share__forget_volume,
    .volume_find = share__find_volume,
    .volume_list = share__list_volumes,
    .volume_release = share__release_volume,
    .volume_unlock = share__unlock_volume,
};
