/* Mounts and unmounts the file systems of ceph volumes, and saves each volume's metadata inside it; see ceph.c for the
 * layout. Any thread. */
#include "ceph.h"
#include "disks.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

bool ceph__is_mounted(const char *path)
{
    char *root = xasprintf("%s/rootfs", path);
    bool here = disks__mounted(root);
    free(root);
    return here;
}

/* Mounts the whole file system at a temporary path outside the pool. The caller must call close_stage. */
static int open_stage(const struct ceph_disk *disk, char **stage, struct error *err)
{
    *stage = xasprintf("/run/%s", disk->image.name);
    if (mkdir(*stage, 0700) < 0 && errno != EEXIST)
        return error_errno(err, errno, "Failed to create %s", *stage);
    if (disks__unmount(*stage, err))
        return (int)err->code;
    return own_mount__mount(&disk->mount, *stage, err);
}

/* Frees `stage`. A failure in `status` takes precedence over a failure to unmount. */
static int close_stage(char *stage, int status, struct error *err)
{
    const int closed = disks__unmount(stage, status ? ERROR_IGNORED : err);
    if (!closed)
        rmdir(stage);
    free(stage);
    if (status)
        return status;
    return closed;
}

static int ensure_directory(const char *in, const char *name, mode_t mode, struct error *err)
{
    char *path = xasprintf("%s/%s", in, name);
    int status =
        mkdir(path, mode) < 0 && errno != EEXIST ? error_errno(err, errno, "Failed to create %s", path) : STATUS_OK;
    free(path);
    return status;
}

/* Copies the saved metadata to the volume's directory. A crash in replace_metadata may have left only `rest.next`. */
static int restore_metadata(const char *stage, const char *volume, struct error *err)
{
    char *rest = xasprintf("%s/rest", stage), *next = xasprintf("%s.next", rest);
    const int status = own_mount__copy_metadata(access(rest, F_OK) == 0 ? rest : next, volume, err);
    free(rest);
    free(next);
    return status;
}

static int bind_rootfs(const char *stage, const char *volume, bool with_metadata, struct error *err)
{
    if (ensure_directory(stage, "rootfs", 0755, err) || ensure_directory(volume, "rootfs", 0755, err))
        return (int)err->code;
    if (with_metadata && restore_metadata(stage, volume, err))
        return (int)err->code;
    char *inside = xasprintf("%s/rootfs", stage), *root = xasprintf("%s/rootfs", volume);
    const int status = RUN(NULL, err, "mount", "--bind", inside, root);
    free(inside);
    free(root);
    return status;
}

int ceph__mount(const char *volume, const struct ceph_disk *disk, bool with_metadata, struct error *err)
{
    char *stage = NULL;
    if (ceph__is_mounted(volume))
        return STATUS_OK;
    int status = open_stage(disk, &stage, err);
    if (!status)
        status = bind_rootfs(stage, volume, with_metadata, err);
    if (close_stage(stage, status, err))
        return (int)err->code;
    return ceph__mount_raw(volume, err);
}

/* Returns the device that is mounted in the volume's directory, or NULL. The caller frees it. */
static char *mounted_device(const char *volume)
{
    char *root = xasprintf("%s/rootfs", volume), *device = NULL;
    struct buf out = {0};
    if (disks__mounted(root) &&
        RUN(&out, ERROR_IGNORED, "findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", root) == STATUS_OK)
        device = xasprintf("%.*s", (int)strcspn(out.data, "[\n"), out.data); /* DEVICE[/rootfs] */
    buf_free(&out);
    free(root);
    return device;
}

int ceph__unmount(const struct host *host, const char *volume, const struct ceph_disk *disk, struct error *err)
{
    char *device = mounted_device(volume);
    int status = ceph__end_mount(volume, err);
    if (!status && (!device || !ceph__device_is_mounted(device)))
        status = ceph__unlock(host, disk, device, err);
    free(device);
    return status;
}

int ceph__sync(const char *volume, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    int fd = open(root, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int status = fd < 0 || syncfs(fd) < 0 ? error_errno(err, errno, "Failed to sync %s", root) : STATUS_OK;
    if (fd >= 0)
        close(fd);
    free(root);
    return status;
}

/* Writes `next` and syncs it before it replaces `rest`, so that a crash leaves one of the two complete. For the same
 * reason, `rest` loses its name before its files. */
static int replace_metadata(const char *stage, const char *volume, const char *rest, const char *next,
                            struct error *err)
{
    if (access(rest, F_OK) == 0 && dir_remove_all(next, err))
        return (int)err->code;
    if (ensure_directory(stage, "rest.next", 0700, err) || own_mount__copy_metadata(volume, next, err))
        return (int)err->code;
    char *former = xasprintf("%s.former", rest);
    int status = ceph__sync(volume, err) || dir_remove_all(former, err) ? (int)err->code : STATUS_OK;
    if (!status && ((rename(rest, former) < 0 && errno != ENOENT) || rename(next, rest) < 0))
        status = error_errno(err, errno, "Failed to create %s", rest);
    if (!status)
        status = dir_remove_all(former, err);
    free(former);
    if (status)
        return status;
    return ceph__sync(volume, err); /* after a failover, an older ID map would not match the files */
}

int ceph__find_mounted_device(const char *volume, struct ceph_disk *disk, struct error *err)
{
    disk->mount.device = mounted_device(volume);
    if (!disk->mount.device)
        return error_set(err, STATUS_FAILED_PRECONDITION, "Image %s is not mounted on this member", disk->image.path);
    return STATUS_OK;
}

int ceph__save_metadata(const char *volume, struct ceph_disk *disk, struct error *err)
{
    char *stage = NULL;
    if (ceph__find_mounted_device(volume, disk, err))
        return (int)err->code;
    int status = open_stage(disk, &stage, err);
    char *rest = xasprintf("%s/rest", stage), *next = xasprintf("%s.next", rest);
    if (!status)
        status = replace_metadata(stage, volume, rest, next, err);
    free(rest);
    free(next);
    return close_stage(stage, status, err);
}
