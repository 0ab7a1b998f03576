/* Sends a read-only snapshot as a btrfs stream, optionally as the difference from a snapshot that both pools have. The
 * kernel writes the stream and the program `btrfs` reads it. Any thread; both ends block on their pipe. */
#include "btrfs.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include <btrfsutil.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/btrfs.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

int btrfs__snapshot_to_send(const char *path, const char *to, struct error *err)
{
    enum btrfs_util_error code = btrfs_util_create_snapshot(path, to, BTRFS_UTIL_CREATE_SNAPSHOT_READ_ONLY, NULL, NULL);
    return code ? btrfs__error(code, "create the snapshot to send", err) : STATUS_OK;
}

/* Two subvolumes are related if they are snapshots of the same volume, or if one is a snapshot of the other. */
bool btrfs__related(const struct stream_copy *before, const struct stream_copy *next)
{
    struct btrfs_util_subvolume_info one, other;
    if (btrfs_util_subvolume_info(before->origin, 0, &one) || btrfs_util_subvolume_info(next->origin, 0, &other))
        return false;
    return memcmp(one.parent_uuid, other.parent_uuid, sizeof(one.parent_uuid)) == 0 ||
           memcmp(one.uuid, other.parent_uuid, sizeof(one.uuid)) == 0 ||
           memcmp(one.parent_uuid, other.uuid, sizeof(one.uuid)) == 0;
}

/* After a move or a restore, the subvolumes in between are gone. Snapshots inherit the top directory's birth time. */
bool btrfs__same_ancestor(const struct stream_copy *before, const struct stream_copy *next)
{
    struct statx one, other;
    return statx(AT_FDCWD, before->still, 0, STATX_BTIME, &one) == 0 &&
           statx(AT_FDCWD, next->still, 0, STATX_BTIME, &other) == 0 &&
           one.stx_btime.tv_sec == other.stx_btime.tv_sec && one.stx_btime.tv_nsec == other.stx_btime.tv_nsec;
}

/* Version 1 has no command for holes, so a difference writes each hole that has grown as zeros, in its whole length.
 * Recent kernels punch holes with version 2. The file of an optimized backup keeps version 1, for older readers. */
static int send_stream(int fd, struct btrfs_ioctl_send_args args)
{
    struct btrfs_ioctl_send_args newer = args;
    struct stat st;
    newer.flags |= BTRFS_SEND_FLAG_VERSION;
    newer.version = 2;
    if (args.parent_root != 0 && fstat((int)args.send_fd, &st) == 0 && S_ISFIFO(st.st_mode)) {
        const int result = ioctl(fd, BTRFS_IOC_SEND, &newer);
        if (result == 0 || (errno != EOPNOTSUPP && errno != EPROTO)) { /* those come before any output */
            return result;
        }
    }
    return ioctl(fd, BTRFS_IOC_SEND, &args);
}

int btrfs__send(const char *still, const char *before, int pipe, struct error *err)
{
    uint64_t id = 0;
    struct btrfs_ioctl_send_args args = {.send_fd = pipe};
    enum btrfs_util_error code = before ? btrfs_util_subvolume_id(before, &id) : BTRFS_UTIL_OK;
    int fd = code ? -1 : open(still, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (code)
        return btrfs__error(code, "find the snapshot that was sent earlier", err);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open %s", still);
    if (before) {
        args.parent_root = id;
        args.clone_sources = (__u64 *)&id;
        args.clone_sources_count = 1;
    }
    int status = send_stream(fd, args) < 0 ? error_errno(err, errno, "Failed to send a volume") : STATUS_OK;
    close(fd);
    return status;
}

int btrfs__receive(const char *folder, int pipe, struct error *err)
{
    char path[64]; /* the program inherits no descriptors, so it opens the pipe by path */
    snprintf(path, sizeof(path), "/proc/%d/fd/%d", (int)getpid(), pipe);
    const char *const command[] = {"btrfs", "receive", "-q", "-f", path, folder, NULL};
    return tool__run_for(command, NULL, NULL, HELPER_TRANSFER_MS_MAX, err);
}

/* A stream names its base by a UUID and a transaction. The identity is the first in hexadecimal, then the second. */
char *btrfs__identity(const char *still)
{
    struct btrfs_util_subvolume_info info;
    char uuid[2 * sizeof info.uuid + 1];
    if (btrfs_util_subvolume_info(still, 0, &info) != BTRFS_UTIL_OK) {
        return NULL;
    }
    hex_encode(info.uuid, sizeof info.uuid, uuid);
    return xasprintf("%s%" PRIu64, uuid, info.ctransid);
}

/* `btrfs receive` ends with the same two steps. Streams name files by path, so the inode numbers do not matter. */
int btrfs__adopt(const char *path, const char *identity, struct error *err)
{
    struct btrfs_ioctl_received_subvol_args args = {0};
    const size_t digits = 2 * sizeof args.uuid;
    int64_t transaction = 0;
    if (strspn(identity, "0123456789abcdef") <= digits ||
        parse_i64(identity + digits, 0, INT64_MAX, &transaction) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The identity of the snapshot is invalid");
    }
    for (size_t i = 0; i < sizeof args.uuid; i++) {
        args.uuid[i] = (char)strtoul((const char[]){identity[2 * i], identity[2 * i + 1], '\0'}, NULL, 16);
    }
    args.stransid = (uint64_t)transaction;
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open %s", path);
    }
    const bool marked = ioctl(fd, BTRFS_IOC_SET_RECEIVED_SUBVOL, &args) == 0 &&
                        btrfs_util_set_subvolume_read_only_fd(fd, true) == BTRFS_UTIL_OK;
    const int status = marked ? STATUS_OK : error_errno(err, errno, "Failed to mark the volume as received");
    close(fd);
    return status;
}
