/* `restic-serve-disk` makes one disk of a snapshot readable without restoring it, and runs `disk-read-files` on it.
 * `restic mount` shows the segments in restic's own root directory, and a second file system joins them to one file.
 * Only the parts that the reader asks for are fetched from the repository. */
#include "segments.h"

#include "guestfs_library.h"
#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "served_mount.h"
#include "server/helpers/archive/commands.h"
#include "server/model/machines/machine_files.h"
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/wait.h>

#define MOUNT_POINT "/covey-snapshots"

enum { CACHE_S = 3600 };

struct serving {
    struct restic_session session;
    struct segmented_disk *disk; /* NULL if the disk is one file */
    int64_t bytes;
    int snapshots; /* restic's mount, or -1 */
    struct served_mount joined;
    pid_t reader; /* or 0 */
    int answer;   /* the reader's output */
};

/* ---- the joined file; these run in the threads of a child ---- */

static bool read_file(const struct serving *in, const char *path, char *data, size_t length, off_t offset)
{
    AUTO(close_descriptor) int fd = openat(in->snapshots, path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    return fd >= 0 && pread(fd, data, length, offset) == (ssize_t)length;
}

/* The range lies in one segment. */
static bool read_range(const struct serving *in, char *data, size_t length, off_t offset)
{
    const char *snapshot = helper__text(in->session.in, "snapshot");
    if (in->disk == NULL) {
        AUTO(free_memory)
        char *path = xasprintf("%s/%s/rootfs/" MACHINE_DISK_NAME, snapshot, helper__text(in->session.in, "prefix"));
        return read_file(in, path, data, length, offset);
    }
    const size_t index = (size_t)(offset / SEGMENT_BYTES);
    const struct segmented_disk *source = segments__source(in->disk, index);
    if (source == NULL) {
        memset(data, 0, length);
        return true;
    }
    AUTO(free_memory)
    char *path = xasprintf("%s" SEGMENTS_DIRECTORY "/%s/" SEGMENT_GROUP_FORMAT "/" SEGMENT_FORMAT, snapshot,
                           source->name, index / GROUP_SEGMENTS, index);
    return read_file(in, path, data, length, offset % SEGMENT_BYTES);
}

static void on_read(fuse_req_t request, fuse_ino_t id, size_t size, off_t offset, struct fuse_file_info *info)
{
    const struct serving *in = fuse_req_userdata(request);
    const size_t length = offset < in->bytes ? MIN(size, (size_t)(in->bytes - offset)) : 0;
    AUTO(free_memory) char *data = xmalloc(length + 1);
    for (size_t done = 0, step = 0; done < length; done += step) {
        const off_t at = offset + (off_t)done;
        step = MIN(length - done, (size_t)(SEGMENT_BYTES - at % SEGMENT_BYTES));
        if (!read_range(in, data + done, step, at)) {
            (void)raise(SIGSTOP); /* see check_server() */
            fuse_reply_err(request, EIO);
            return;
        }
    }
    fuse_reply_buf(request, data, length);
}

static void on_getattr(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *info)
{
    const struct serving *in = fuse_req_userdata(request);
    const struct stat st = {.st_ino = id, .st_mode = S_IFREG | 0444, .st_nlink = 1, .st_size = in->bytes};
    fuse_reply_attr(request, &st, CACHE_S);
}

/* ---- the reader ---- */

/* A new program has none of the keys that this process holds. */
static int start_reader(struct serving *in, struct error *err)
{
    const char *const argv[] = {"covey-archive", "disk-read-files", NULL};
    json_t *request = json_deep_copy(json_object_get(in->session.in, "reader"));
    json_object_set_new(request, "disk", json_sprintf("/proc/%d/fd/%d", (int)getpid(), in->joined.tree));
    AUTO(close_descriptor) int input = memfd_create("input", MFD_CLOEXEC);
    in->answer = memfd_create("answer", MFD_CLOEXEC);
    const bool is_written =
        input >= 0 && in->answer >= 0 && json_dumpfd(request, input, 0) == 0 && lseek(input, 0, SEEK_SET) == 0;
    const struct program program = {
        .path = "/proc/self/exe", .argv = argv, .fds = (const int[]){input, in->answer}, .fd_count = 2};
    const int failure = is_written ? program_start(&program, &in->reader) : errno;
    json_decref(request);
    return is_written && failure == 0 ? STATUS_OK : error_errno(err, failure, "Failed to start the reader of the disk");
}

static int start_serving(struct serving *in, pid_t restic, struct error *err)
{
    static const struct fuse_lowlevel_ops operations = {.getattr = on_getattr, .read = on_read};
    AUTO(free_memory) char *path = xasprintf("/proc/%d/root" MOUNT_POINT, (int)restic);
    struct statx info;
    if (statx(AT_FDCWD, path, AT_STATX_DONT_SYNC, STATX_TYPE, &info) < 0 ||
        (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) == 0) {
        return STATUS_OK; /* restic is still opening the repository */
    }
    in->snapshots = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (in->snapshots < 0) {
        return error_errno(err, errno, "Failed to open restic's mount");
    }
    if (served_mount__start(&(struct served_files){&operations, in, true}, &in->joined, err) != STATUS_OK) {
        return (int)err->code;
    }
    return start_reader(in, err);
}

/* restic cannot unmount while its files are open. */
static void stop_serving(struct serving *in)
{
    if (in->reader > 0) {
        kill(in->reader, SIGKILL);
        while (waitpid(in->reader, NULL, 0) < 0 && errno == EINTR) {
        }
        in->reader = 0;
    }
    served_mount__stop(&in->joined);
    close_descriptor(&in->snapshots);
    in->snapshots = -1;
}

static int report_end(const struct serving *in, struct error *err)
{
    json_t *answer = lseek(in->answer, 0, SEEK_SET) == 0 ? json_loadfd(in->answer, 0, NULL) : NULL;
    const char *text = helper__text(answer, "error");
    error_set(err, (enum status)helper__number(answer, "code", STATUS_UNAVAILABLE), "%s",
              *text != '\0' ? text : "The reader of the disk has ended");
    json_decref(answer);
    return (int)err->code;
}

/* The reader would take a failed read for damage in the guest's file system. The server therefore stops instead. */
static int check_server(const struct serving *in, struct error *err)
{
    siginfo_t info = {0};
    if (waitid(P_PID, (id_t)in->joined.server, &info, WEXITED | WSTOPPED | WNOHANG | WNOWAIT) == 0 &&
        info.si_pid == 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_UNAVAILABLE,
                     "A part of the disk cannot be read from the target; \"covey backup verify\" shows whether it is "
                     "damaged");
}

static int follow_reader(struct serving *in, pid_t restic, struct error *err)
{
    if (restic__check_wanted(&in->session, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->reader == 0) {
        return start_serving(in, restic, err);
    }
    if (waitpid(in->reader, NULL, WNOHANG) == 0) {
        return check_server(in, err);
    }
    in->reader = 0;
    return report_end(in, err);
}

static int watch_reader(void *ud, pid_t restic, struct error *err)
{
    const int status = follow_reader(ud, restic, err);
    if (status != STATUS_OK) {
        stop_serving(ud);
    }
    return status;
}

static int find_disk(struct serving *in, struct error *err)
{
    const char *prefix = helper__text(in->session.in, "prefix");
    struct segmented_disks disks;
    in->bytes = helper__number(in->session.in, "disk_bytes", 0);
    if (json_object_get(in->session.in, "disks") == NULL) {
        return STATUS_OK;
    }
    if (segments__list(&in->session, RESTIC_NO_LOCK, &disks, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->disk = segments__disk_of(&disks, prefix, &in->session.arena);
    return in->disk != NULL ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "The backup lacks the disk of %s", prefix);
}

/* Input: "snapshot", "prefix", "disk_bytes" and "disks" as for `restic-restore`, and "reader", the input of
 * `disk-read-files`. Runs until it is cancelled or fails. */
int helper__restic_serve_disk(const json_t *in, json_t *out, struct error *err)
{
    struct serving serving = {.snapshots = -1, .joined.tree = -1};
    struct restic_run run = {.mount_point = MOUNT_POINT, .watch = watch_reader, .needs_all = true, .ud = &serving};
    struct guestfs_library library;
    if (guestfs_library__load(&library, err) != STATUS_OK || served_mount__check(err) != STATUS_OK) {
        return (int)err->code;
    }
    if (access("/usr/bin/fusermount3", X_OK) < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The files in a disk need the package fuse3 on this member");
    }
    if (restic__open(in, &serving.session, err) != STATUS_OK || find_disk(&serving, err) != STATUS_OK) {
        return (int)err->code;
    }
    RESTIC_ADD(&serving.session, &run, "mount", "--path-template=%I", MOUNT_POINT);
    const int status = restic__run(&serving.session, &run, err);
    stop_serving(&serving);
    return status;
}
