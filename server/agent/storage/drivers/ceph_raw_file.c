/* The file through which programs use a raw image; see server/helpers/machine/raw_image.h. Any thread; blocks. */
#include "ceph.h"
#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/tools.h"
#include "server/helpers/machine/raw_image.h"
#include "server/model/advice.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    CHECK_AGAIN_MS = 10 * 1000,
    MOUNT_MS_MAX = 30 * 1000,
    RELEASE_MS_MAX = 3000, /* for a process that is about to close the file, or to exit */
    RELEASE_POLL_MS = 10,
    CHUNK_BYTES = 1 << 20,
    DUPLICATE_BYTES_MAX = 1 << 30, /* of a disk that is being moved into its image */
};

static _Atomic enum { HELPER_UNTRIED, HELPER_RUNS, HELPER_FAILS } helper_state;
static _Atomic int64_t next_check_ms; /* 0 before the first check, and INT64_MAX during one */

static bool keeps_waiting(int64_t since_ms)
{
    poll(NULL, 0, RELEASE_POLL_MS);
    return time_mono_ms() - since_ms < (int64_t)RELEASE_MS_MAX * host_patience;
}

/* ---- mounting ---- */

/* Takes `in`. `image` may be NULL. */
static int run_helper(const char *command, const char *image, json_t *in, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    char *helper = program_find(CEPH_RAW_HELPER, err);
    if (helper == NULL) {
        json_decref(in);
        return (int)err->code;
    }
    const char *const argv[] = {helper, command, image, NULL};
    const int status =
        host__program(CEPH_RAW_HELPER, argv, env, in, (struct process_limit){.timeout_ms = MOUNT_MS_MAX}, NULL, err);
    free(helper);
    return status;
}

/* Only a success is final. */
bool ceph__check_helper(void)
{
    struct error why = ERROR_INIT;
    if (atomic_load(&helper_state) == HELPER_RUNS) {
        return true;
    }
    const bool runs = run_helper("probe", NULL, json_object(), &why) == STATUS_OK;
    char *cause = xasprintf("The member cannot use the disks of virtual machines on Ceph: %s", why.text);
    const struct condition condition = {
        .kind = WARNING_CEPH,
        .part = CEPH_RAW_HELPER,
        .cause = cause,
        .advice = PLAIN_ADVICE("Install the packages ceph-common and fuse3 on this member, and give "
                               "it the device /dev/fuse.")};
    (runs ? condition_clear : condition_set)(&condition);
    free(cause);
    atomic_store(&helper_state, runs ? HELPER_RUNS : HELPER_FAILS);
    return runs;
}

static void check_in_background(struct host *host, void *unused)
{
    AUTO(free_memory) char *path = xasprintf("%s/disks/ceph-host", host->state_dir);
    if (access(path, F_OK) == 0) {
        ceph__check_helper();
    }
    atomic_store(&next_check_ms, time_mono_ms() + CHECK_AGAIN_MS);
}

void ceph__follow_helper(struct host *host)
{
    const int64_t due_ms = atomic_load(&next_check_ms);
    if (due_ms == 0) { /* resolves the warnings of the previous daemon */
        conditions_replace(WARNING_CEPH, false, NULL, 0);
    } else if (atomic_load(&helper_state) != HELPER_FAILS || time_mono_ms() < due_ms) {
        return;
    }
    atomic_store(&next_check_ms, INT64_MAX);
    if (host__thread(host, check_in_background, NULL, ERROR_IGNORED) != STATUS_OK) {
        atomic_store(&next_check_ms, due_ms);
    }
}

static int run_server(const char *volume, const struct ceph_disk *disk, struct error *err)
{
    char *record = ceph__writer_record(disk, CEPH_WRITER_FILE);
    json_t *in =
        json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s++, s:s, s:s+}", "volume", volume, "cluster", disk->image.cluster,
                  "user", disk->image.user, "pool", disk->image.pool, "image", disk->raw, "directory", CEPH_DIRECTORY,
                  "record_prefix", CEPH_WRITER, disk->raw, ".", "record", record, "fence", CEPH_GONE, disk->owner);
    free(record);
    return run_helper("mount", disk->raw, in, err);
}

/* The mount of a server that has died does not answer. */
bool ceph__lacks_raw_file(const char *volume)
{
    struct ceph_disk disk;
    char *file = xasprintf("%s/" VOLUME_DISK, volume);
    const bool lacks = ceph__read_raw_mark(volume, &disk, ERROR_IGNORED) == STATUS_OK && !disks__mounted(file);
    free(file);
    return lacks && ceph__is_mounted(volume);
}

int ceph__mount_raw(const char *volume, struct error *err)
{
    struct ceph_disk disk;
    if (!ceph__lacks_raw_file(volume)) {
        return STATUS_OK;
    }
    if (ceph__read_raw_mark(volume, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run_server(volume, &disk, err);
}

static int unmount_all(const char *volume, struct error *err)
{
    char *file = xasprintf("%s/" VOLUME_DISK, volume);
    const int64_t since_ms = time_mono_ms();
    while (umount2(file, UMOUNT_NOFOLLOW) == 0 || (errno == EBUSY && keeps_waiting(since_ms))) {
    }
    const int reason = errno;
    const int status =
        reason == EBUSY || disks__mounted(file) ? error_errno(err, reason, "Failed to unmount %s", file) : STATUS_OK;
    free(file);
    return status;
}

/* The server keeps the volume's file system busy. A copy of its mount in another namespace would keep it running. */
static void end_server(int stand_in)
{
    for (int round = 0; round < 2; round++) {
        const int64_t since_ms = time_mono_ms();
        pid_t server = 0;
        while ((server = raw_image_find_server(stand_in)) > 0 && keeps_waiting(since_ms)) {
        }
        if (server > 0) {
            kill(server, SIGKILL);
        }
    }
}

static int unmount_unused(const char *volume, int stand_in, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    while (raw_image_has_machine(stand_in)) {
        if (!keeps_waiting(since_ms)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "A virtual machine is using the volume's disk");
        }
    }
    if (unmount_all(volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    end_server(stand_in);
    return STATUS_OK;
}

/* The stand-in cannot be opened in the file system of a fenced member, which then counts as having no locks. */
int ceph__end_mount(const char *volume, struct error *err)
{
    struct ceph_disk disk;
    if (ceph__read_raw_mark(volume, &disk, ERROR_IGNORED) == STATUS_OK) {
        const int stand_in = raw_image_open_stand_in(volume);
        const int status = unmount_unused(volume, stand_in, err);
        if (stand_in >= 0) {
            close(stand_in);
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return own_mount__end(volume, err);
}

/* ---- data ---- */

int ceph__flush_raw(const char *volume, struct error *err)
{
    int fd = -1;
    if (disk_file__open(NULL, volume, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = fsync(fd) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to write the disk to Ceph");
    close(fd);
    return status;
}

struct filling {
    int from, to;
    off_t at;
    int64_t duplicate_bytes;
    char chunk[CHUNK_BYTES];
};

/* Returns the copied data to Ceph. A device that cannot discard keeps the space until the volume is deleted. */
static void free_copied(struct filling *filling)
{
    struct fstrim_range all = {.len = UINT64_MAX};
    if (filling->duplicate_bytes > 0 &&
        fallocate(filling->from, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, filling->at) == 0 &&
        syncfs(filling->from) == 0 && ioctl(filling->from, FITRIM, &all) < 0) {
        log_debug("ceph.trim", "errno=%d", errno);
    }
    filling->duplicate_bytes = 0;
}

static bool copy_chunk(struct filling *filling)
{
    const ssize_t count =
        pread(filling->from, filling->chunk, (size_t)(CHUNK_BYTES - filling->at % CHUNK_BYTES), filling->at);
    if (count <= 0) {
        errno = count < 0 ? errno : EIO;
        return false;
    }
    const bool is_zero = filling->chunk[0] == 0 && memcmp(filling->chunk, filling->chunk + 1, (size_t)count - 1) == 0;
    for (ssize_t done = 0, step = 0; !is_zero && done < count; done += step) {
        step = pwrite(filling->to, filling->chunk + done, (size_t)(count - done), filling->at + done);
        if (step <= 0) {
            return false;
        }
    }
    filling->at += count;
    filling->duplicate_bytes += count;
    return true;
}

static int copy_data(const struct host *host, struct filling *filling, struct error *err)
{
    for (off_t next = 0; (next = lseek(filling->from, filling->at, SEEK_DATA)) >= 0 || errno != ENXIO;) {
        filling->at = next;
        if (host->stopping) {
            return error_set(err, STATUS_UNAVAILABLE, "This member is shutting down");
        }
        if (next < 0 || !copy_chunk(filling)) {
            return error_errno(err, errno, "Failed to copy the disk into its RBD image");
        }
        if (filling->duplicate_bytes >= DUPLICATE_BYTES_MAX) {
            free_copied(filling);
        }
    }
    free_copied(filling);
    return STATUS_OK;
}

/* Saved state recognizes a disk by its time. */
int ceph__fill_raw(const struct host *host, const char *volume, int file, const struct stat *before, struct error *err)
{
    const struct timespec times[] = {before->st_atim, before->st_mtim};
    struct filling *filling = xcalloc(1, sizeof *filling);
    filling->from = file;
    int status = disk_file__open(NULL, volume, true, &filling->to, err);
    if (status == STATUS_OK) {
        status = copy_data(host, filling, err);
        if (status == STATUS_OK && (futimens(filling->to, times) < 0 || fsync(filling->to) < 0)) {
            status = error_errno(err, errno, "Failed to write the disk to Ceph");
        }
        close(filling->to);
    }
    free(filling);
    return status;
}

/* ---- clones ---- */

/* The machines that the directory lists have exited if none has the image afterwards. Their watches would delay the
 * snapshot. */
static int evict_former_machine(const struct ceph_disk *disk, int stand_in, struct error *err)
{
    json_t *entries = ceph__directory(&disk->image, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    const struct writer_filter former = {
        .volume = disk->image.name, .holder = disk->owner, .kind = CEPH_WRITER_MACHINE};
    const int status =
        raw_image_has_machine(stand_in) ? STATUS_OK : ceph__evict_listed(&disk->image, entries, &former, err);
    json_decref(entries);
    return status;
}

/* The disk of a running machine goes on changing, so it must not keep the time that the clone has. */
static int clone_disk(const struct pool *pool, const struct ceph_disk *from, int stand_in, enum ceph_origin kind,
                      const struct ceph_disk *to, struct error *err)
{
    const struct ceph_image origin = ceph__raw_of(from), clone = ceph__raw_of(to);
    const bool is_used = raw_image_has_machine(stand_in);
    if ((!is_used && kind == CEPH_ORIGIN_VOLUME && evict_former_machine(from, stand_in, err) != STATUS_OK) ||
        ceph__clone(pool, &from->image, kind, &to->image, err) != STATUS_OK ||
        ceph__clone(pool, &origin, kind, &clone, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_used && futimens(stand_in, NULL) < 0 ? error_errno(err, errno, "Failed to set the time of the disk")
                                                   : STATUS_OK;
}

int ceph__clone_with_raw(const struct pool *pool, const char *volume, const struct ceph_disk *from,
                         enum ceph_origin kind, const struct ceph_disk *to, struct error *err)
{
    if (kind == CEPH_ORIGIN_UNPACKED) {
        return clone_disk(pool, from, -1, kind, to, err);
    }
    const int stand_in = raw_image_open_stand_in(volume);
    if (stand_in < 0) {
        return error_errno(err, errno, "Failed to open the disk");
    }
    int status = ceph__flush_raw(volume, err);
    if (status == STATUS_OK) {
        status = clone_disk(pool, from, stand_in, kind, to, err);
    }
    close(stand_in);
    return status;
}

int ceph__lock_raw(const char *volume, int *lock, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    *lock = raw_image_open_stand_in(volume);
    if (*lock < 0) {
        return error_errno(err, errno, "Failed to open the disk");
    }
    while (!raw_image_lock_for_machine(*lock)) {
        if (!keeps_waiting(since_ms)) {
            close(*lock);
            *lock = -1;
            return error_set(err, STATUS_FAILED_PRECONDITION, "Another virtual machine is using the volume's disk");
        }
    }
    return STATUS_OK;
}
