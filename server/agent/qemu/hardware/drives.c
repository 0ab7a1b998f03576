/* See drives.h. */
#include "drives.h"

#include "back_ends.h"
#include "drive_rbd.h"
#include "drive_uring.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/machine_volume.h"
#include "server/model/keys/key_table.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    ZFS_MAGIC = 0x2fc12fc1,
    DIRECT_IO_BYTES = 4096, /* QEMU may refuse direct writes to a file whose size is not a multiple of this */
};

/* No link may lead out of the directory that the project allows. */
static int open_beneath(const json_t *part, int flags)
{
    const char *directory = part_text(part, "beneath"), *rest = part_text(part, "source") + strlen(directory);
    const struct open_how how = {.flags = (uint64_t)flags, .resolve = RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS};
    if (str_eq(directory, part_text(part, "source"))) { /* the project allows exactly this file */
        return open(directory, flags | O_NOFOLLOW);
    }
    const int top = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (top < 0) {
        return -1;
    }
    const int fd = (int)syscall(SYS_openat2, top, rest + strspn(rest, "/"), &how, sizeof how), failure = errno;
    close(top);
    errno = failure;
    return fd;
}

/* A volume may have any size, such as 9MB, but QEMU writes only to a disk of whole blocks. */
static int open_volume(const json_t *part, bool writable, int *fd, struct error *err)
{
    struct stat st;
    const int status = machine_volume__open_disk(part_text(part, "directory"), writable, fd, err);
    if (status != STATUS_OK || !writable || hardware__flag(part, "root")) {
        return status;
    }
    if (fstat(*fd, &st) == 0 &&
        (machine_volume__round(st.st_size) == st.st_size || ftruncate(*fd, machine_volume__round(st.st_size)) == 0)) {
        return STATUS_OK;
    }
    const int failure = errno;
    close(*fd);
    return error_errno(err, failure, "Failed to extend the volume to whole blocks");
}

int drives__open(const json_t *part, bool writable, int *fd, struct error *err)
{
    const char *source = part_text(part, "source");
    const int flags = (writable ? O_RDWR : O_RDONLY) | O_CLOEXEC | O_NOCTTY | O_NONBLOCK;
    struct stat st;
    if (json_object_get(part, "directory") != NULL) {
        return open_volume(part, writable, fd, err);
    }
    *fd = json_object_get(part, "beneath") != NULL ? open_beneath(part, flags) : open(source, flags);
    if (*fd < 0 && errno == EXDEV) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Disk source path not allowed: %s is not within %s", source,
                         part_text(part, "beneath"));
    }
    if (*fd < 0) {
        return error_errno(err, errno, "Failed to open %s", source);
    }
    if (fstat(*fd, &st) < 0 || (!S_ISREG(st.st_mode) && !S_ISBLK(st.st_mode)) || fcntl(*fd, F_SETFL, 0) < 0) {
        close(*fd);
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s is neither a file nor a block device", source);
    }
    return STATUS_OK;
}

/* btrfs and ZFS compute checksums of pages that a guest may change during a direct write. */
static bool enable_direct_io(int fd, bool is_device)
{
    struct statfs fs;
    if (!is_device && (fstatfs(fd, &fs) < 0 || fs.f_type == BTRFS_SUPER_MAGIC || fs.f_type == ZFS_MAGIC)) {
        return false;
    }
    return fcntl(fd, F_SETFL, O_DIRECT) == 0;
}

/* Native I/O would block all of QEMU while a file system allocates space, or waits for its storage. */
const char *drives__list_io_modes(bool direct, bool is_device, bool io_uring)
{
    if (!direct) {
        return "threads";
    }
    if (is_device) {
        return io_uring ? "io_uring native threads" : "native threads";
    }
    return io_uring ? "io_uring threads" : "threads";
}

/* QEMU refuses a mode that it was built without, or that the kernel denies. A `size` above 0 hides the rest. */
static int add_node(const struct part_owner *owner, const json_t *common, const json_t *file, const char *modes,
                    int64_t size, struct error *err)
{
    struct error why = ERROR_INIT;
    for (char mode[WORD_BYTES_MAX]; words_next(&modes, mode);) {
        json_t *options = json_copy((json_t *)common), *inner = json_copy((json_t *)file);
        json_object_set_new(inner, "aio", json_string(mode));
        json_object_update_new(
            options,
            size > 0 ? json_pack("{s:s, s:I, s:o}", "driver", "raw", "size", (json_int_t)size, "file", inner) : inner);
        why = (struct error)ERROR_INIT;
        if (hardware__run(owner, "blockdev-add", options, &why) == STATUS_OK) {
            return STATUS_OK;
        }
        if (why.code == STATUS_DEADLINE_EXCEEDED) {
            break;
        }
    }
    *err = why;
    return (int)err->code;
}

/* Discarded and zeroed blocks become holes, so that the disk stays sparse. */
static json_t *describe_node(const json_t *part, const char *node, bool direct)
{
    return json_pack("{s:s, s:b, s:s, s:s, s:{s:b, s:b}}", "node-name", node, "read-only",
                     hardware__flag(part, "readonly"), "discard", "unmap", "detect-zeroes", "unmap", "cache", "direct",
                     direct, "no-flush", str_eq(part_text(part, "cache"), "unsafe"));
}

/* Takes `fd`. */
static int add_file(const struct part_owner *owner, const json_t *part, const char *node, int fd, int64_t size,
                    struct error *err)
{
    const bool readonly = hardware__flag(part, "readonly");
    struct stat st;
    int64_t set = 0;
    const bool is_device = fstat(fd, &st) == 0 && S_ISBLK(st.st_mode);
    const off_t file_size = lseek(fd, 0, SEEK_END);
    const bool direct = str_eq(part_text(part, "cache"), "none") && !hardware__flag(part, "cdrom") &&
                        (is_device || file_size % DIRECT_IO_BYTES == 0) && enable_direct_io(fd, is_device);
    const bool io_uring = direct && drive_uring__is_usable(fd, part_text(part, "directory"));
    if (hardware__pass_file(owner, fd, &set, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *common = describe_node(part, node, direct);
    /* Only writers exclude each other from a file of the host. */
    json_t *file = json_pack("{s:s, s:o, s:s}", "driver", is_device ? "host_device" : "file", "filename",
                             json_sprintf("/dev/fdset/%lld", (long long)set), "locking",
                             readonly && hardware__flag(part, "of_host") ? "off" : "auto");
    const int status = add_node(owner, common, file, drives__list_io_modes(direct, is_device, io_uring),
                                size < file_size ? size : 0, err);
    json_decref(common);
    json_decref(file);
    hardware__drop_file(owner, set);
    return status;
}

bool drives__has_raw_image(const json_t *part)
{
    return json_object_get(part, "directory") != NULL && raw_image__exists(part_text(part, "directory"));
}

int drives__add_back_end(const struct part_owner *owner, const json_t *part, const char *node, int64_t size,
                         struct error *err)
{
    int fd = -1;
    if (drives__open(part, !hardware__flag(part, "readonly"), &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!drives__has_raw_image(part)) {
        return add_file(owner, part, node, fd, size, err);
    }
    const int64_t visible = size < lseek(fd, 0, SEEK_END) ? size : 0;
    json_t *common = describe_node(part, node, str_eq(part_text(part, "cache"), "none"));
    bool added = false;
    const int status = drive_rbd__add(owner, part_text(part, "directory"), common, visible, &added, err);
    json_decref(common);
    if (status == STATUS_OK && !added) {
        return add_file(owner, part, node, fd, size, err);
    }
    close(fd);
    return status;
}

/* QEMU names the device of a disk by its ID, by a path that contains the ID, or by its drive. */
int drives__find_node(const struct part_owner *owner, const char *id, struct drive_node *out, struct error *err)
{
    json_t *drives = NULL;
    *out = (struct drive_node){0};
    if (qemu__qmp(owner->host, owner->key, "query-block", NULL, -1, &drives, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(drives); i++) {
        const json_t *drive = json_array_get(drives, i);
        if (str_eq(part_text(drive, "device"), id) || strstr(part_text(drive, "qdev"), id) != NULL) {
            const json_t *node = json_object_get(drive, "inserted");
            snprintf(out->name, sizeof out->name, "%s", part_text(node, "node-name"));
            out->size = hardware__number(json_object_get(node, "image"), "virtual-size");
        }
    }
    json_decref(drives);
    return *out->name != '\0' ? STATUS_OK
                              : error_set(err, STATUS_FAILED_PRECONDITION, "QEMU does not have the disk %s", id);
}

int drives__remove_back_end(const struct part_owner *owner, const char *id, struct error *err)
{
    const int status = back_ends__remove(owner, BACK_END_BLOCK, id, err);
    if (status == STATUS_OK) {
        drive_rbd__release(owner, id);
    }
    return status;
}
