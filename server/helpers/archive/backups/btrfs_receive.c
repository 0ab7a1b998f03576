/* `receive`: restores volumes that a backup stores as btrfs streams. The file is untrusted, so a child without
 * privileges reads it, and `btrfs receive` sees only the target directory (../common/rsync.c). */
#include "proto/core/cleanup.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/rsync.h"
#include "server/model/storage/file_flags.h"
#include "server/model/storage/qgroups.h"
#include <dirent.h>
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { READER_MEMORY_BYTES_MAX = 1 << 30, BLOCK_BYTES = 256 << 10, LOOK_MS = 2, CREATION_MS_MAX = 60 * 1000 };
enum { STREAM_HEADER_BYTES = 17, COMMAND_SUBVOLUME = 1, COMMAND_SNAPSHOT = 2, COMMAND_END = 21 }; /* of btrfs */

struct reader_report {
    int status;
    struct error err;
};

struct receive_job {
    const json_t *names;
    size_t next; /* the first stream that was not received yet */
    int volume;
    bool devices, disks;
    int64_t bytes_max, bytes; /* of all subvolumes together: the limit, or 0, and what they hold */
    json_t *made;
};

/* ---- the reader ---- */

/* Writes the size of the entry, then its content. */
static int pass_entry(struct archive *archive, struct archive_entry *entry, int pipe, struct error *err)
{
    static char block[BLOCK_BYTES];
    const int64_t size = archive_entry_size(entry);
    int64_t left = size;
    int written = helper__write_all(pipe, &size, sizeof(size));
    while (written == 0 && left > 0) {
        const la_ssize_t n = archive_read_data(archive, block, left < BLOCK_BYTES ? (size_t)left : BLOCK_BYTES);
        if (n <= 0) {
            return error_set(err, STATUS_DATA_LOSS, "The backup is damaged: %s",
                             n < 0 ? archive_error_string(archive) : "it is truncated");
        }
        written = helper__write_all(pipe, block, (size_t)n);
        left -= n;
    }
    return written == 0 ? STATUS_OK : error_set(err, STATUS_UNAVAILABLE, "The receiver has closed the stream");
}

/* Passes the next streams, as far as the archive has them in that order. */
static int pass_entries(const struct receive_job *in, struct archive *archive, int pipe, struct error *err)
{
    for (size_t next = in->next; next < json_array_size(in->names);) {
        struct archive_entry *entry;
        char path[HELPER_PATH_BYTES_MAX];
        const int rc = archive_read_next_header(archive, &entry);
        if (rc == ARCHIVE_EOF) {
            break;
        }
        if (rc < ARCHIVE_WARN) {
            return error_set(err, STATUS_DATA_LOSS, "The backup is damaged: %s", archive_error_string(archive));
        }
        if (!helper__entry_path(archive_entry_pathname(entry), path, sizeof(path), err)) {
            return (int)err->code;
        }
        if (!str_eq(path, json_string_value(json_array_get(in->names, next)))) {
            continue;
        }
        if (pass_entry(archive, entry, pipe, err) != STATUS_OK) {
            return (int)err->code;
        }
        next++;
    }
    return STATUS_OK;
}

/* Runs in a child, which then exits. */
static int run_reader(const struct receive_job *in, int file, int pipe, struct error *err)
{
    if (helper__limit(READER_MEMORY_BYTES_MAX, 0, err) != STATUS_OK || helper__give_up_rights(err) != STATUS_OK) {
        return (int)err->code;
    }
    struct archive *archive = helper__archive_open(file, NULL, err);
    return archive ? pass_entries(in, archive, pipe, err) : (int)err->code;
}

/* ---- one stream ---- */

/* The received subvolume is the only entry in its directory. */
static int find_received(int volume, const char *folder, json_t *out, struct error *err)
{
    int fd = openat(volume, folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const char *found = NULL;
    for (struct dirent *entry; dir && !found && (entry = readdir(dir));) {
        found = str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..") ? NULL : entry->d_name;
    }
    int status = found && json_array_append_new(out, json_string(found)) == 0
                     ? STATUS_OK
                     : error_set(err, STATUS_INVALID_ARGUMENT, "A stream of the backup holds no volume");
    if (dir) {
        closedir(dir);
    } else if (fd >= 0) {
        close(fd);
    }
    return status;
}

static int open_received(int volume, const char *folder, const json_t *name)
{
    AUTO(free_memory) char *path = xasprintf("%s/%s", folder, json_string_value(name));
    return openat(volume, path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
}

static bool relay_bytes(int from, int to, int64_t size)
{
    for (ssize_t n = 1; size > 0 && n > 0; size -= n > 0 ? n : 0) {
        n = splice(from, NULL, to, NULL, size < BLOCK_BYTES ? (size_t)size : BLOCK_BYTES, 0);
    }
    return size == 0;
}

/* Waits until the program has created the subvolume. Returns -1 if it has closed its pipe instead. */
static int await_subvolume(int volume, const char *folder, int pipe)
{
    json_auto_t *found = json_array();
    for (int waited_ms = 0; find_received(volume, folder, found, ERROR_IGNORED) != STATUS_OK; waited_ms += LOOK_MS) {
        if (waited_ms >= CREATION_MS_MAX || poll(&(struct pollfd){pipe, 0, 0}, 1, LOOK_MS) > 0) {
            return -1;
        }
    }
    return open_received(volume, folder, json_array_get(found, 0));
}

/* Passes on the next `count` of the stream's *size bytes, and keeps them in `data`. */
static bool relay_header(int from, int to, void *data, size_t count, int64_t *size)
{
    *size -= (int64_t)count;
    for (size_t done = 0; done < count;) {
        const ssize_t n = *size >= 0 ? read(from, (char *)data + done, count - done) : -1;
        if (n <= 0) {
            return false;
        }
        done += (size_t)n;
    }
    return helper__write_all(to, data, count) == 0;
}

/* Passes on one command and sets *type. Only the first may create a subvolume, because no other would get a limit. */
static bool relay_command(int from, int to, bool is_first, uint16_t *type, int64_t *size)
{
    struct __attribute__((packed)) {
        uint32_t length;
        uint16_t type;
        uint32_t checksum;
    } command;
    if (!relay_header(from, to, &command, sizeof command, size)) {
        return false;
    }
    *type = le16toh(command.type);
    *size -= le32toh(command.length);
    return is_first == (*type == COMMAND_SUBVOLUME || *type == COMMAND_SNAPSHOT) && *size >= 0 &&
           relay_bytes(from, to, le32toh(command.length));
}

/* The first command creates the subvolume, and the rest is held back until that has its limit and its flag. A stream
 * lacks the flag that turns copy-on-write off, and only an empty file can get it. A difference inherits the flag from
 * its parent. */
static bool relay_prepared(const struct receive_job *in, const char *folder, int from, int to, int64_t size)
{
    char header[STREAM_HEADER_BYTES];
    uint16_t type = 0;
    if (!relay_header(from, to, header, sizeof header, &size) || !relay_command(from, to, true, &type, &size)) {
        return false;
    }
    const int subvolume = await_subvolume(in->volume, folder, to); /* the exit closes it */
    if (in->disks && type == COMMAND_SUBVOLUME) {
        (void)file_flags_disable_copy_on_write(subvolume); /* without the flag, a disk still works */
    }
    if (in->bytes_max == 0) {
        return relay_bytes(from, to, size);
    }
    bool goes_on = qgroup_set_limit(subvolume, 0, in->bytes_max - in->bytes) == 0;
    while (goes_on && type != COMMAND_END) {
        goes_on = relay_command(from, to, false, &type, &size);
    }
    return goes_on && size == 0;
}

/* A child that copies one stream to a separate pipe, so that the program sees its end. Never returns. */
static void run_relay(const struct receive_job *in, const char *folder, int from, int to, int64_t size)
{
    const bool relayed =
        in->disks || in->bytes_max > 0 ? relay_prepared(in, folder, from, to, size) : relay_bytes(from, to, size);
    _exit(relayed ? 0 : 1);
}

/* Adds the last subvolume to in->bytes, and removes its limit, which clones would inherit. */
static int count_received(struct receive_job *in, const char *folder, struct error *err)
{
    struct btrfs_ioctl_ino_lookup_args subvolume = {.objectid = BTRFS_FIRST_FREE_OBJECTID};
    AUTO(close_descriptor) const int fd = open_received(in->volume, folder, json_array_get(in->made, in->next - 1));
    if (fd < 0 || syncfs(fd) < 0 || ioctl(fd, BTRFS_IOC_INO_LOOKUP, &subvolume) < 0 || qgroup_set_limit(fd, 0, 0) < 0) {
        return error_errno(err, errno, "Failed to measure a received volume");
    }
    const int64_t used = qgroup_used(fd, subvolume.treeid);
    if (used < 0) {
        return error_set(err, STATUS_INTERNAL, "A received volume has no quota group");
    }
    in->bytes += used;
    return in->bytes < in->bytes_max
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The backup holds more than the project's disk quota");
}

static int receive_next(struct receive_job *in, int streams, int64_t size, struct error *err)
{
    char folder[24];
    int stream[2], wait_status = 0;
    snprintf(folder, sizeof(folder), "%zu", in->next++);
    if (mkdirat(in->volume, folder, 0700) < 0 || pipe2(stream, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to receive a volume");
    }
    const pid_t relay = fork();
    if (relay == 0) {
        close(stream[0]);
        run_relay(in, folder, streams, stream[1], size);
    }
    if (relay < 0) {
        return error_errno(err, errno, "Failed to fork"); /* the exit closes the descriptors */
    }
    close(stream[1]);
    const int status = helper__receive_sandboxed(in->volume, folder, stream[0], in->devices, err);
    while (waitpid(relay, &wait_status, 0) < 0 && errno == EINTR) {
    }
    if (status == STATUS_OK && wait_status != 0) {
        return error_set(err, STATUS_DATA_LOSS, "A stream of the backup was not received completely");
    }
    if (status != STATUS_OK || find_received(in->volume, folder, in->made, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->bytes_max > 0 ? count_received(in, folder, err) : STATUS_OK;
}

/* ---- all streams ---- */

/* One pass over the archive. */
static int receive_some(void *ud, int archive, struct error *err)
{
    struct receive_job *in = ud;
    int streams[2], answer[2], status = STATUS_OK;
    struct reader_report report = {.err = ERROR_INIT};
    if (pipe2(streams, O_CLOEXEC) < 0 || pipe2(answer, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe"); /* the exit closes the descriptors */
    }
    const pid_t reader = fork();
    if (reader == 0) {
        close(streams[0]);
        report.status = run_reader(in, archive, streams[1], &report.err);
        _exit(helper__write_all(answer[1], &report, sizeof(report)) == 0 ? 0 : 1);
    }
    if (reader < 0) {
        return error_errno(err, errno, "Failed to fork");
    }
    close(streams[1]);
    close(answer[1]);
    for (int64_t size = 0; !status && in->next < json_array_size(in->names) &&
                           read(streams[0], &size, sizeof(size)) == (ssize_t)sizeof(size);) {
        status = receive_next(in, streams[0], size, err);
    }
    close(streams[0]);
    if (read(answer[0], &report, sizeof(report)) != (ssize_t)sizeof(report)) {
        report.status = error_set(&report.err, STATUS_INTERNAL, "The process that reads the backup was killed");
    }
    close(answer[0]);
    while (waitpid(reader, NULL, 0) < 0 && errno == EINTR) {
    }
    if (report.status &&
        report.status != STATUS_UNAVAILABLE) { /* UNAVAILABLE: the program exited, and has its own error */
        *err = report.err;
        return report.status;
    }
    return status;
}

/* One pass is enough unless the archive has the streams in another order. */
static int receive_all(const char *backup, struct receive_job *in, struct error *err)
{
    while (in->next < json_array_size(in->names)) {
        const size_t first = in->next;
        const int file = open(backup, O_RDONLY | O_CLOEXEC);
        if (file < 0) {
            return error_errno(err, errno, "Failed to open the backup");
        }
        const int status = helper__with_tar(file, false, receive_some, in, err);
        close(file);
        if (status != STATUS_OK) {
            return status;
        }
        if (in->next == first) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The backup lacks \"%.200s\"",
                             json_string_value(json_array_get(in->names, first)));
        }
    }
    return STATUS_OK;
}

/* Input: "file" (the backup), "volume" (a subvolume), "streams" (names in the backup, each after its parents),
 * "devices" (create device nodes), "disks" (turn copy-on-write off) and "bytes_max" (0, or what all subvolumes may hold
 * together; the pool must have quotas). Output: "made", the name of each stream's subvolume in the directories "0", "1"
 * and so on. */
int helper__receive(const json_t *in, json_t *out, struct error *err)
{
    struct receive_job receiving = {
        .names = json_object_get(in, "streams"),
        .volume = open(helper__text(in, "volume"), O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW),
        .devices = json_is_true(json_object_get(in, "devices")),
        .disks = json_is_true(json_object_get(in, "disks")),
        .bytes_max = json_integer_value(json_object_get(in, "bytes_max"))};
    if (receiving.volume < 0) {
        return error_errno(err, errno, "Failed to open the target directory");
    }
    receiving.made = json_array();
    json_object_set_new(out, "made", receiving.made);
    return receive_all(helper__text(in, "file"), &receiving, err);
}
