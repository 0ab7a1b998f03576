/* See btrfs_locks.h. The first command of a stream creates the new subvolume as a writable snapshot of the base. The
 * rest of the stream is held back until that subvolume has been unlocked, so the base itself never changes. */
#include "btrfs_locks.h"

#include "btrfs.h"
#include "server/agent/system/limits.h"
#include <btrfsutil.h>
#include <dirent.h>
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    UUID_BYTES = 16,
    LOCKLESS_MAX = 8192,       /* more than the replicas of a member; the others are only searched again */
    COMMAND_BYTES_MAX = 65536, /* of the first one, which has a name and two UUIDs */
    LOOK_MS = 2,
    CREATION_MS_MAX = 10 * 60 * 1000, /* a snapshot waits for a commit of the pool */
};

/* ---- the received snapshots that have no locks, and whose successors therefore need no search ---- */

static struct {
    pthread_mutex_t lock;
    uint8_t uuids[LOCKLESS_MAX][UUID_BYTES];
    size_t next;
} lockless = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Returns whether the snapshot was listed. A base usually has one successor, which takes its place. */
static bool replace_lockless(const uint8_t uuid[UUID_BYTES], const uint8_t successor[UUID_BYTES])
{
    size_t at = 0;
    pthread_mutex_lock(&lockless.lock);
    while (at < LOCKLESS_MAX && memcmp(lockless.uuids[at], uuid, UUID_BYTES) != 0) {
        at++;
    }
    if (at < LOCKLESS_MAX) {
        memcpy(lockless.uuids[at], successor, UUID_BYTES);
    }
    pthread_mutex_unlock(&lockless.lock);
    return at < LOCKLESS_MAX;
}

static void add_lockless(const uint8_t uuid[UUID_BYTES])
{
    pthread_mutex_lock(&lockless.lock);
    memcpy(lockless.uuids[lockless.next++ % LOCKLESS_MAX], uuid, UUID_BYTES);
    pthread_mutex_unlock(&lockless.lock);
}

static const uint8_t no_uuid[UUID_BYTES];

void btrfs__note_lock(int snapshot)
{
    struct btrfs_util_subvolume_info info;
    if (btrfs_util_subvolume_info_fd(snapshot, 0, &info) == BTRFS_UTIL_OK) {
        (void)replace_lockless(info.uuid, no_uuid); /* it need not be listed */
    }
}

static int unlock_snapshot(int snapshot, struct locked_inodes *locks, struct error *err)
{
    struct btrfs_util_subvolume_info info;
    const enum btrfs_util_error code = btrfs_util_subvolume_info_fd(snapshot, 0, &info);
    if (code != BTRFS_UTIL_OK) {
        return btrfs__error(code, "inspect the received snapshot", err);
    }
    const bool has_base = memcmp(info.parent_uuid, no_uuid, UUID_BYTES) != 0;
    if (has_base && replace_lockless(info.parent_uuid, info.uuid)) {
        return STATUS_OK;
    }
    if (has_base && btrfs__find_locks(snapshot, locks, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (locks->count == 0) {
        add_lockless(info.uuid);
    }
    return btrfs__apply_locks(snapshot, locks, false, err);
}

static int lock_snapshot(int snapshot, const struct locked_inodes *locks, struct error *err)
{
    enum btrfs_util_error code = btrfs_util_set_subvolume_read_only_fd(snapshot, false);
    if (code == BTRFS_UTIL_OK) {
        if (btrfs__apply_locks(snapshot, locks, true, err) != STATUS_OK) {
            return (int)err->code;
        }
        code = btrfs_util_set_subvolume_read_only_fd(snapshot, true);
    }
    return code == BTRFS_UTIL_OK ? STATUS_OK : btrfs__error(code, "change the received snapshot", err);
}

/* ---- the relay; if a pipe ends early, the program that reads the stream reports why ---- */

static bool relay_bytes(int from, int to, size_t size)
{
    while (size > 0) {
        const size_t wanted = size < TRANSFER_PIPE_BYTES ? size : TRANSFER_PIPE_BYTES;
        const ssize_t count = TEMP_FAILURE_RETRY(splice(from, NULL, to, NULL, wanted, 0));
        if (count <= 0) {
            return false;
        }
        size -= (size_t)count;
    }
    return true;
}

static bool relay_first_command(int from, int to)
{
    struct __attribute__((packed)) {
        char magic[13];
        uint32_t version, length;
        uint16_t command;
        uint32_t checksum;
    } start;
    for (size_t done = 0; done < sizeof start;) {
        const ssize_t count = TEMP_FAILURE_RETRY(read(from, (char *)&start + done, sizeof start - done));
        if (count <= 0) {
            return false;
        }
        done += (size_t)count;
    }
    return TEMP_FAILURE_RETRY(write(to, &start, sizeof start)) == (ssize_t)sizeof start &&
           le32toh(start.length) <= COMMAND_BYTES_MAX && relay_bytes(from, to, le32toh(start.length));
}

/* Returns the only entry of the directory, or -1. */
static int open_received(const char *folder)
{
    DIR *directory = opendir(folder);
    if (directory == NULL) {
        return -1;
    }
    const struct dirent *entry = readdir(directory);
    while (entry != NULL && (str_eq(entry->d_name, ".") || str_eq(entry->d_name, ".."))) {
        entry = readdir(directory);
    }
    const int flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
    const int fd = entry != NULL ? openat(dirfd(directory), entry->d_name, flags) : -1;
    closedir(directory);
    return fd;
}

/* Returns -1 if the program has closed its pipe instead. */
static int await_received(const char *folder, int pipe)
{
    const int64_t until_ms = time_mono_ms() + CREATION_MS_MAX;
    int fd = open_received(folder);
    while (fd < 0 && time_mono_ms() < until_ms && poll(&(struct pollfd){.fd = pipe}, 1, LOOK_MS) <= 0) {
        fd = open_received(folder);
    }
    return fd;
}

struct receiver {
    const char *folder;
    int pipe;
    struct error err;
};

static void *receiver_main(void *ud)
{
    struct receiver *receiver = ud;
    (void)btrfs__receive(receiver->folder, receiver->pipe, &receiver->err); /* read after the join */
    close(receiver->pipe);
    return NULL;
}

/* Takes both ends of the pipe to the program. Sets *snapshot, which the caller closes. */
static int relay_stream(const char *folder, int from, const int ends[2], int *snapshot, struct locked_inodes *locks,
                        struct error *err)
{
    struct receiver receiver = {.folder = folder, .pipe = ends[0], .err = ERROR_INIT};
    pthread_t thread;
    if (pthread_create(&thread, NULL, receiver_main, &receiver) != 0) {
        close(ends[0]);
        close(ends[1]);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    *snapshot = relay_first_command(from, ends[1]) ? await_received(folder, ends[1]) : -1;
    const int status = *snapshot >= 0 ? unlock_snapshot(*snapshot, locks, err) : STATUS_OK;
    if (status == STATUS_OK && *snapshot >= 0) {
        (void)relay_bytes(from, ends[1], SIZE_MAX); /* up to the end of either pipe */
    }
    close(ends[1]);
    pthread_join(thread, NULL);
    if (status != STATUS_OK) {
        return status;
    }
    if (receiver.err.code != STATUS_OK) {
        *err = receiver.err;
        return (int)err->code;
    }
    return *snapshot >= 0 ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "The stream has created no snapshot");
}

int btrfs__receive_unlocking(const char *folder, int pipe, struct error *err)
{
    struct locked_inodes locks = {0};
    int ends[2], snapshot = -1;
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    (void)fcntl(ends[0], F_SETPIPE_SZ, TRANSFER_PIPE_BYTES); /* the default size works, but is slower */
    int status = relay_stream(folder, pipe, ends, &snapshot, &locks, err);
    if (status == STATUS_OK && locks.count > 0) {
        status = lock_snapshot(snapshot, &locks, err);
    }
    if (snapshot >= 0) {
        close(snapshot);
    }
    free(locks.items);
    return status;
}
