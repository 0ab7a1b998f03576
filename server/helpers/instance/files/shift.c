/* `shift`: remaps a stopped container's files to other host IDs, including their ACLs, capabilities and set-ID bits.
 * All files are scanned first, so that an impossible shift is refused before anything changes. The plan (shift_plan.h)
 * stays in the volume until the end, and the next shift finishes an interrupted one first. It runs as root and follows
 * no link. It has no time limit while it makes progress, which it reports in the file "progress". Removing that file
 * cancels it. */
#include "commands.h"
#include "server/helpers/common/portable_files.h"
#include "server/helpers/common/writeback.h"
#include "server/model/storage/file_flags.h"
#include "shift_plan.h"
#include <dirent.h>
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum {
    DEPTH_MAX = 4096,      /* nested directories; each needs a descriptor */
    ATTRIBUTE_MAX = 65536, /* the kernel's maximum */
    ACL_HEAD_BYTES = 4,
    ACL_ENTRY_BYTES = 8,
    ACL_NAMED = 0x02 | 0x08, /* the entries that have an ID: named users and groups */
    ACL_USER_TAG = 0x02,
    STALL_S_MAX = 600, /* for one file */
    PROGRESS_MS = 500,
    LOCK_POLL_MS = 100,
    PLAN_BYTES_MAX = 64 << 20,
};

struct shift {
    struct shift_plan plan;
    bool scan_only; /* only collect the owners */
    int progress;
    int64_t files, found; /* files done in this pass, and their total (0 if unknown) */
    int64_t told_at;
};

/* ---- progress ---- */

/* The signal handler for a stall. It prints the command's answer and exits. */
static void on_stall(int signo)
{
    static const char answer[] =
        "{\"error\":\"Remapping the instance's files has stalled: its disk does not respond\",\"code\":4}";
    _exit(write(STDOUT_FILENO, answer, sizeof(answer) - 1) < 0);
}

/* Reports progress. Fails if the progress file has been removed. */
static int report_progress(struct shift *shift, struct error *err)
{
    char text[128];
    struct stat st;
    if (shift->progress < 0)
        return STATUS_OK;
    if (fstat(shift->progress, &st) < 0 || st.st_nlink == 0)
        return error_set(err, STATUS_UNAVAILABLE,
                         "Remapping the instance's files was interrupted; it continues at the next start");
    int length =
        shift->scan_only || !shift->found
            ? snprintf(text, sizeof(text), "Remapping container filesystem: %lld files seen\n", (long long)shift->files)
            : snprintf(text, sizeof(text), "Remapping container filesystem: %lld of %lld files\n",
                       (long long)shift->files, (long long)shift->found);
    if (pwrite(shift->progress, text, (size_t)length, 0) < 0)
        log_debug("shift.progress", "errno=%d", errno); /* a full disk must not stop the shift */
    return STATUS_OK;
}

static int count_file(struct shift *shift, struct error *err)
{
    int64_t now = time_mono_ms();
    shift->files++;
    if (now - shift->told_at < PROGRESS_MS)
        return STATUS_OK;
    shift->told_at = now;
    alarm(STALL_S_MAX);
    return report_progress(shift, err);
}

/* A shift that an earlier daemon started may still be exiting. */
static int lock_volume(struct shift *shift, int volume, struct error *err)
{
    while (flock(volume, LOCK_EX | LOCK_NB) < 0) {
        if (errno != EWOULDBLOCK)
            return error_errno(err, errno, "Failed to lock the instance's volume");
        if (report_progress(shift, err))
            return err->code;
        usleep(LOCK_POLL_MS * 1000);
    }
    return STATUS_OK;
}

/* ---- one file ---- */

/* This process sees the IDs in an ACL as host IDs. */
static int shift_acl(struct shift *shift, const char *path, const char *name, struct error *err)
{
    static uint8_t value[ATTRIBUTE_MAX];
    bool changed = false;
    ssize_t size = getxattr(path, name, value, sizeof(value));
    if (size < 0)
        return errno == ENODATA || errno == EOPNOTSUPP ? STATUS_OK : error_errno(err, errno, "Failed to read an ACL");
    for (ssize_t at = ACL_HEAD_BYTES; at + ACL_ENTRY_BYTES <= size; at += ACL_ENTRY_BYTES) {
        uint16_t tag;
        uint32_t id;
        memcpy(&tag, value + at, sizeof(tag));
        memcpy(&id, value + at + 4, sizeof(id));
        tag = le16toh(tag);
        id = le32toh(id);
        if (!(tag & ACL_NAMED))
            continue;
        if (shift->scan_only && shift_plan_note(&shift->plan, tag != ACL_USER_TAG, id, "(in an ACL)", err))
            return err->code;
        uint32_t next = shift->scan_only ? id : shift_plan_next(&shift->plan, tag != ACL_USER_TAG, id);
        changed = changed || next != id;
        next = htole32(next);
        memcpy(value + at + 4, &next, sizeof(next));
    }
    return changed && setxattr(path, name, value, (size_t)size, 0) < 0
               ? error_errno(err, errno, "Failed to write an ACL")
               : STATUS_OK;
}

static int shift_acls(struct shift *shift, const char *path, mode_t mode, struct error *err)
{
    if (S_ISLNK(mode))
        return STATUS_OK;
    int status = shift_acl(shift, path, "system.posix_acl_access", err);
    return status || !S_ISDIR(mode) ? status : shift_acl(shift, path, "system.posix_acl_default", err);
}

/* A program's file capabilities apply in the user namespace whose root they name. */
static int restore_capabilities(const struct shift *shift, const char *path, struct vfs_ns_cap_data *data,
                                struct error *err)
{
    uint32_t flags = le32toh(data->magic_etc) & ~VFS_CAP_REVISION_MASK;
    uint32_t root = (uint32_t)id_ranges_outside(&shift->plan.to, false, 0);
    data->magic_etc = htole32((root ? VFS_CAP_REVISION_3 : VFS_CAP_REVISION_2) | flags);
    data->rootid = htole32(root);
    return setxattr(path, "security.capability", data, root ? XATTR_CAPS_SZ_3 : XATTR_CAPS_SZ_2, 0) < 0
               ? error_errno(err, errno, "Failed to write capabilities")
               : STATUS_OK;
}

static int shift_file(struct shift *shift, int fd, const struct stat *st, struct error *err)
{
    char path[32];
    struct vfs_ns_cap_data caps = {0};
    snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    uid_t uid = shift_plan_next(&shift->plan, false, st->st_uid);
    gid_t gid = shift_plan_next(&shift->plan, true, st->st_gid);
    ssize_t caps_size = S_ISREG(st->st_mode) ? getxattr(path, "security.capability", &caps, sizeof(caps)) : -1;
    if (uid != st->st_uid || gid != st->st_gid) {
        if (fchownat(fd, "", uid, gid, AT_EMPTY_PATH) < 0)
            return error_errno(err, errno, "Failed to change an owner");
        if (!S_ISLNK(st->st_mode) && (st->st_mode & (S_ISUID | S_ISGID)) && /* changing the owner cleared these bits */
            chmod(path, st->st_mode & 07777) < 0)
            return error_errno(err, errno, "Failed to change a mode");
    }
    if (shift_acls(shift, path, st->st_mode, err))
        return err->code;
    return caps_size > 0 ? restore_capabilities(shift, path, &caps, err) : STATUS_OK;
}

/* A file that chattr has locked refuses the first change, so the second attempt repeats none. */
static int shift_locked_file(struct shift *shift, int fd, const struct stat *st, struct error *err)
{
    struct error why = ERROR_INIT;
    if (shift_file(shift, fd, st, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    char path[32];
    snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    const int file = S_ISREG(st->st_mode) || S_ISDIR(st->st_mode) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    const unsigned flags = file >= 0 ? file_flags_get(file) : 0;
    int status = STATUS_OK;
    if ((flags & FILE_FLAGS_LOCKS) == 0 || !file_flags_set(file, flags & ~(unsigned)FILE_FLAGS_LOCKS)) {
        *err = why;
        status = (int)why.code;
    } else {
        status = shift_file(shift, fd, st, err);
        if (!file_flags_set(file, flags) && status == STATUS_OK) {
            status = error_errno(err, errno, "Failed to restore the chattr flags of a file");
        }
    }
    if (file >= 0) {
        close(file);
    }
    return status;
}

static int record_owners(struct shift *shift, int fd, const char *name, const struct stat *st, struct error *err)
{
    char path[32];
    snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    if (shift_plan_note(&shift->plan, false, st->st_uid, name, err) ||
        shift_plan_note(&shift->plan, true, st->st_gid, name, err))
        return err->code;
    return shift_acls(shift, path, st->st_mode, err);
}

/* ---- all files ---- */

static int shift_folder(struct shift *shift, int parent, int depth, struct error *err);

static int shift_entry(struct shift *shift, int parent, const char *name, int depth, struct error *err)
{
    struct stat st = {0};
    int fd = openat(parent, name, O_PATH | O_NOFOLLOW | O_CLOEXEC), status = STATUS_OK;
    if (fd < 0 || fstat(fd, &st) < 0)
        status = error_errno(err, errno, "Failed to open \"%.200s\"", name);
    else if (S_ISDIR(st.st_mode))
        status = shift_folder(shift, fd, depth + 1, err);
    if (!status)
        status = shift->scan_only ? record_owners(shift, fd, name, &st, err) : shift_locked_file(shift, fd, &st, err);
    if (!status)
        status = count_file(shift, err);
    if (fd >= 0)
        close(fd);
    return status;
}

static int shift_folder(struct shift *shift, int parent, int depth, struct error *err)
{
    int fd = depth > DEPTH_MAX ? -1 : openat(parent, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC), status = STATUS_OK;
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    if (!dir) {
        if (fd >= 0)
            close(fd);
        return depth > DEPTH_MAX ? error_set(err, STATUS_FAILED_PRECONDITION,
                                             "Directories are nested more than %d levels deep", DEPTH_MAX)
                                 : error_errno(err, errno, "Failed to open a directory");
    }
    for (struct dirent *entry; !status && (entry = readdir(dir));)
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..") &&
            (depth || !helper__is_host_file(entry->d_name)))
            status = shift_entry(shift, fd, entry->d_name, depth, err);
    closedir(dir);
    return status;
}

/* ---- the plan ---- */

static int write_json(const char *volume, const char *name, json_t *json, struct error *err)
{
    char *path = xasprintf("%s/%s", volume, name), *text = json_dumps(json, JSON_COMPACT);
    if (!text)
        core_oom();
    int status = file_write_atomic(path, text, strlen(text), 0600, err);
    free(text);
    free(path);
    json_decref(json);
    return status;
}

/* Returns NULL if there is none. */
static json_t *read_plan(const char *volume)
{
    char *path = xasprintf("%s/" VOLUME_SHIFT, volume);
    struct buf text = {0};
    json_t *json = file_read(path, PLAN_BYTES_MAX, &text, ERROR_IGNORED) || !text.data
                       ? NULL
                       : json_loadb(text.data, text.len, 0, NULL);
    buf_free(&text);
    free(path);
    return json;
}

/* Executes the plan from its current step. */
static int execute_plan(struct shift *shift, const char *path, int volume, struct error *err)
{
    struct shift_plan *plan = &shift->plan;
    shift->scan_only = false;
    for (; plan->step < SHIFT_STEPS; plan->step++) {
        if (!plan->steps[plan->step][false] && !plan->steps[plan->step][true])
            continue;
        shift->files = 0;
        if (write_json(path, VOLUME_SHIFT, shift_plan_json(plan), err) || shift_folder(shift, volume, 0, err))
            return err->code;
        if (helper__sync_volume(volume, err))
            return err->code;
    }
    uid_t uid = (uid_t)id_ranges_outside(&plan->to, false, 0);
    gid_t gid = (gid_t)id_ranges_outside(&plan->to, true, 0);
    if (write_json(path, VOLUME_IDS, id_ranges_json(&plan->to), err))
        return err->code;
    return fchown(volume, uid, gid) < 0 || (unlinkat(volume, VOLUME_SHIFT, 0) < 0 && errno != ENOENT)
               ? error_errno(err, errno, "Failed to change the owner of the instance's volume")
               : STATUS_OK;
}

static int finish_interrupted(struct shift *shift, const char *path, int volume, struct error *err)
{
    json_t *json = read_plan(path);
    if (!json)
        return STATUS_OK;
    int status = shift_plan_read(json, &shift->plan, err);
    json_decref(json);
    if (!status)
        status = execute_plan(shift, path, volume, err);
    shift_plan_free(&shift->plan);
    return status;
}

static int plan_and_shift(struct shift *shift, const json_t *in, const char *path, int volume, struct error *err)
{
    if (id_ranges_read(json_object_get(in, "to"), &shift->plan.to, err) ||
        id_ranges_of_volume(path, helper__number(in, "size", 0), &shift->plan.from, err))
        return (int)err->code;
    if (id_ranges_equal(&shift->plan.from, &shift->plan.to))
        return STATUS_OK;
    if (shift_folder(shift, volume, 0, err) || shift_plan_finish(&shift->plan, err))
        return (int)err->code;
    shift->found = shift->files;
    return execute_plan(shift, path, volume, err);
}

static int shift_volume(struct shift *shift, const json_t *in, const char *path, int volume, struct error *err)
{
    if (lock_volume(shift, volume, err) || finish_interrupted(shift, path, volume, err))
        return (int)err->code;
    if (!json_object_get(in, "to"))
        return STATUS_OK;
    shift->plan = (struct shift_plan){0};
    shift->scan_only = true;
    const int status = plan_and_shift(shift, in, path, volume, err);
    shift_plan_free(&shift->plan);
    return status;
}

/* Input: "volume", "to" (id_ranges.h), "size" (of the UID/GID map, for a volume that does not record it) and "progress"
 * (a file). Without "to", only an interrupted shift is completed. */
int helper__shift(const json_t *in, json_t *out, struct error *err)
{
    const char *path = helper__text(in, "volume"), *progress = helper__text(in, "progress");
    struct shift shift = {.progress = -1};
    int volume = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (volume < 0)
        return error_errno(err, errno, "Failed to open the instance's volume");
    if (*progress)
        shift.progress = open(progress, O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    signal(SIGALRM, on_stall);
    alarm(STALL_S_MAX);
    int status = *progress && shift.progress < 0 ? error_set(err, STATUS_UNAVAILABLE, "The start was cancelled")
                                                 : shift_volume(&shift, in, path, volume, err);
    alarm(0);
    if (shift.progress >= 0)
        close(shift.progress);
    close(volume);
    return status;
}
