/* `rsync`: makes a directory equal to another by running rsync, which sends only the differences. The other directory
 * is at the other end of two pipes, where another helper or an LXD server runs its side. Files keep their
 * on-disk IDs unless the program runs in a user namespace.
 *
 * The other end is untrusted. The program has its own root directory with only the volume and a read-only /usr. It has
 * only the capabilities needed to write files, no network, and its own PID namespace. For a privileged container, whose
 * files are trusted like the host's, it also has the capability to read and set the attributes trusted.* and
 * security.*. */
#include "rsync.h"
#include "confine.h"
#include "portable_files.h"
#include "sandbox.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_state_keys.h"
#include "writeback.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    MEMORY_BYTES_MAX = 2 << 29, /* address space of each process; enough for lists of millions of files */
    SOME_VANISHED =
        24,      /* exit code: files vanished during the transfer, as they do in a volume in use. Both ends report it */
    PIPE_IN = 3, /* for the shell that replaces the remote shell */
    PIPE_OUT = 4,
};

struct sandbox_job {
    int volume;         /* the open directory */
    int tree;           /* its mount tree, which must be cloned in the namespace in which it was opened */
    int from, to;       /* pipes */
    const char *stream; /* if set, `btrfs receive` runs instead of rsync, into this directory of the volume */
    int users;          /* the program's user namespace; -1 for the host's */
    bool receives, privileged, all, plain, custom;
    bool compress, no_delete, checksums, ignore_times;
    bool machine;  /* the sender merges `rootfs` into the top directory, and leaves out the disk */
    bool trusted;  /* the attributes trusted.* and security.* are transferred, which needs CAP_SYS_ADMIN */
    bool no_btrfs; /* the volume cannot hold the attributes btrfs.* */
    bool on_nfs;   /* whose server grants privileges only to the host's root, so the program remains that user */
};

/* ---- the program's root directory ---- */

/* These marker files tell the host a volume's device, owner and UID/GID map. A sender must not create or change them.
 */
static const char *const guarded[] = {VOLUME_MARKS "uuid", VOLUME_MARKS "disk", VOLUME_MARKS "image", VOLUME_IDS,
                                      VOLUME_SHIFT};

static bool guards_marks(const struct sandbox_job *job)
{
    return job->receives && job->from >= 0 && !job->stream && !job->custom;
}

/* Mounts over the marker files, because a mount point cannot be written, replaced or removed here. */
static int guard_marks(struct error *err)
{
    struct mount_attr only_read = {.attr_set = MOUNT_ATTR_RDONLY};
    for (size_t i = 0; i < countof(guarded); i++) {
        char path[64];
        snprintf(path, sizeof(path), "volume/%s", guarded[i]);
        int fd = open(path, O_RDONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (fd < 0 || close(fd) < 0 || mount(path, path, NULL, MS_BIND, NULL) < 0 ||
            mount_setattr(AT_FDCWD, path, 0, &only_read, sizeof(only_read)) < 0)
            return error_errno(err, errno, "Failed to protect %s", guarded[i]);
    }
    return STATUS_OK;
}

/* Removes the marker files that were created only as mount points, and those of the sender's volume. */
static void remove_foreign_marks(int volume)
{
    struct stat st;
    for (size_t i = 0; i < countof(guarded); i++)
        if (fstatat(volume, guarded[i], &st, AT_SYMLINK_NOFOLLOW) == 0 && st.st_size == 0)
            unlinkat(volume, guarded[i], 0);
    unlinkat(volume, BACKUP_CONFIG, 0);
}

/* Changing the user also clears the parent-death signal. */
static int enter_users(const struct sandbox_job *job, struct error *err)
{
    if (setns(job->users, CLONE_NEWUSER) < 0 || setgroups(0, NULL) < 0 ||
        (!job->on_nfs && (setresgid(0, 0, 0) < 0 || setresuid(0, 0, 0) < 0)) || prctl(PR_SET_PDEATHSIG, SIGKILL) < 0)
        return error_errno(err, errno, "Failed to become the root user of the volume");
    return STATUS_OK;
}

static int attach_folders(const void *ud, struct error *err)
{
    const struct sandbox_job *job = ud;
    if (sandbox__attach(job->tree, "volume", !job->receives, err) != STATUS_OK) {
        return (int)err->code;
    }
    return guards_marks(job) ? guard_marks(err) : STATUS_OK;
}

static int drop_privileges(const struct sandbox_job *job, struct error *err)
{
    if (job->users >= 0 && enter_users(job, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A receiving rsync cannot be told to skip device nodes. It creates them, and unwanted ones are removed afterwards.
     */
    if (job->stream)
        return helper__keep_admin_rights(job->privileged, err);
    return job->trusted ? helper__keep_admin_rights(job->receives, err) : helper__keep_file_rights(job->receives, err);
}

/* ---- the program ---- */

/* The shell exits when the other end has sent everything, and rsync waits for that. */
#define REMOTE_SHELL "sh -c \"exec 5<&0; cat <&5 >&4 & exec cat <&3\""

static const char exclude_disk[] = "--exclude=/" MACHINE_DISK_NAME;
static const char exclude_state[] = "--exclude=/" MACHINE_STATE_NAME "*"; /* no other server uses the guest's memory */

#define ARGUMENTS_MAX 37
struct arguments {
    const char *list[ARGUMENTS_MAX + 1];
    size_t count;
};

static void add_arguments(struct arguments *to, const char *const list[])
{
    for (size_t i = 0; list[i]; i++) {
        covey_assert(to->count < ARGUMENTS_MAX);
        to->list[to->count++] = list[i];
    }
}

/* The options of both ends must agree. These are LXD's, because its receiver gets none from the sender. `all` adds hard
 * links and ACLs, between covey servers. `plain` omits extended attributes. */
static void build_arguments(const struct sandbox_job *job, struct arguments *out)
{
    /* Only the nanoseconds reveal a file that changed within the same second and kept its size. */
    static const char
        *const common[] = {"--numeric-ids", "--devices", "--partial", "--sparse", "--modify-window=-1", NULL},
               *const delete[] = {"--delete", NULL}, *const compress[] = {"--compress", "--compress-level=2", NULL},
               *const no_btrfs[] = {"--filter=-x btrfs.*", NULL},
               *const xattrs[] = {"--xattrs", "--filter=-x security.selinux", "--filter=-x system.nfs4_*", NULL},
               *const no_trusted[] = {"--filter=-x trusted.*", "--filter=+x security.capability",
                                      "--filter=-x security.*", NULL},
               *const none[] = {NULL};
    static const char *const marks[] = {"--exclude=/" VOLUME_MARKS "*", "--exclude=/" BACKUP_CONFIG "*", NULL},
                             *const all[] = {"-HA", NULL};
    static const char *const receive[] = {"--server", "-vlogDtpre.iLsfx", NULL},
                             *const receive_all[] = {"--server", "-vlHogDtpAre.iLsfx", NULL},
                             *const into[] = {".", "/volume", NULL};
    static const char *const send[] = {"-ar", NULL}, *const from[] = {"-e", REMOTE_SHELL, "/volume/", "there:/x", NULL};
    static const char *const from_machine[] = {
        "--exclude=/rootfs", exclude_disk,      exclude_state, "-e", REMOTE_SHELL,
        "/volume/",          "/volume/rootfs/", "there:/x",    NULL};
    if (job->stream) {
        add_arguments(out, (const char *const[]){"btrfs", "receive", "-m", "/volume", job->stream, NULL});
        return;
    }
    out->list[out->count++] = "rsync";
    if (job->receives)
        add_arguments(out, job->all ? receive_all : receive);
    else
        add_arguments(out, send);
    add_arguments(out, common);
    add_arguments(out, job->on_nfs && job->receives ? (const char *const[]){"--super", NULL} : none);
    add_arguments(out, job->no_delete ? none : delete);
    add_arguments(out, job->compress ? compress : none);
    add_arguments(out, job->checksums ? (const char *const[]){"--checksum", NULL} : none);
    add_arguments(out, job->ignore_times ? (const char *const[]){"--ignore-times", NULL} : none);
    add_arguments(out, job->plain ? none : xattrs);
    add_arguments(out, job->plain || job->trusted ? none : no_trusted);
    add_arguments(out, job->no_btrfs && !job->plain ? no_btrfs : none);
    add_arguments(out, job->all && !job->receives ? all : none);
    add_arguments(out, job->custom ? none : marks);
    add_arguments(out, job->receives ? into : job->machine ? from_machine : from);
}

static int run_program(const void *ud, int said, struct error *err)
{
    const struct sandbox_job *job = ud;
    if (drop_privileges(job, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct arguments arguments = {0};
    char *const environment[] = {"PATH=/usr/bin:/bin", "LC_ALL=C", NULL};
    build_arguments(job, &arguments);
    signal(SIGPIPE, SIG_DFL);
    bool ready = dup2(said, STDERR_FILENO) >= 0;
    if (job->from >= 0 && job->receives)
        ready = ready && dup2(job->from, STDIN_FILENO) >= 0 && dup2(job->stream ? said : job->to, STDOUT_FILENO) >= 0;
    else
        ready = ready && dup2(said, STDOUT_FILENO) >= 0;
    if (job->from >= 0 && !job->receives) { /* first move both to unused descriptor numbers */
        int from = fcntl(job->from, F_DUPFD_CLOEXEC, 64), to = fcntl(job->to, F_DUPFD_CLOEXEC, 64);
        ready = ready && from >= 0 && to >= 0 && dup2(from, PIPE_IN) >= 0 && dup2(to, PIPE_OUT) >= 0;
    }
    if (ready)
        execve(job->stream ? "/usr/bin/btrfs" : "/usr/bin/rsync", (char *const *)(uintptr_t)arguments.list,
               environment);
    return error_errno(err, errno, "Failed to start %s", arguments.list[0]);
}

static int check_exit_status(int exit_status, const char *program, const char *said, struct error *err)
{
    int code = WIFEXITED(exit_status) ? WEXITSTATUS(exit_status) : -1;
    if (code == 0 || code == SOME_VANISHED)
        return STATUS_OK;
    if (code < 0)
        return error_set(err, STATUS_UNAVAILABLE, "%s was killed by signal %d", program, WTERMSIG(exit_status));
    const bool is_full = strstr(said, "No space left") != NULL || strstr(said, "Disk quota exceeded") != NULL;
    return error_set(err, is_full ? STATUS_RESOURCE_EXHAUSTED : STATUS_DATA_LOSS, "%s failed (%d): %s", program, code,
                     said);
}

static int run_job(const struct sandbox_job *job, struct error *err)
{
    struct sandbox sandbox = {
        .memory_bytes = MEMORY_BYTES_MAX, .attach = attach_folders, .execute = run_program, .ud = job};
    if (sandbox__start(&sandbox, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (job->from >= 0) { /* otherwise the other side would not see the pipe close */
        close(job->from);
        if (job->to >= 0)
            close(job->to);
    }
    if (sandbox__wait(&sandbox, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_exit_status(sandbox.wait_status, job->stream ? "btrfs receive" : "rsync", sandbox.cause, err);
}

static int open_folder(const char *path, int *out, struct error *err)
{
    *out = *path ? open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW) : -1;
    return *path && *out < 0 ? error_errno(err, errno, "Failed to open %s", path) : STATUS_OK;
}

static int open_pipe(const char *path, int flags, int *out, struct error *err)
{
    *out = *path ? open(path, flags | O_CLOEXEC) : -1;
    return *path && *out < 0 ? error_errno(err, errno, "Failed to open the transfer") : STATUS_OK;
}

int helper__receive_sandboxed(int volume, const char *folder, int pipe, bool devices, struct error *err)
{
    char *path = xasprintf("/volume/%s", folder);
    struct sandbox_job job = {
        .receives = true, .privileged = devices, .from = pipe, .to = -1, .stream = path, .users = -1};
    job.volume = volume;
    job.tree = sandbox__clone(job.volume);
    int status = run_job(&job, err);
    free(path);
    return status;
}

/* Input: "volume"; "receives" (the volume is the target instead of the source); "from" and "to" (pipes);
 * "ids" (for a custom volume, whose files the other end sees with the inner IDs of these ranges);
 * "privileged" (keep device nodes); "trusted", "all", "plain", "compress", "no_delete", "checksums",
 * "ignore_times" and "machine" (see build_arguments). */
int helper__rsync(const json_t *in, json_t *out, struct error *err)
{
    const json_t *ids = json_object_get(in, "ids");
    struct sandbox_job job = {.receives = json_is_true(json_object_get(in, "receives")),
                              .privileged = json_is_true(json_object_get(in, "privileged")),
                              .trusted = json_is_true(json_object_get(in, "trusted")),
                              .all = json_is_true(json_object_get(in, "all")),
                              .plain = json_is_true(json_object_get(in, "plain")),
                              .compress = json_is_true(json_object_get(in, "compress")),
                              .no_delete = json_is_true(json_object_get(in, "no_delete")),
                              .checksums = json_is_true(json_object_get(in, "checksums")),
                              .ignore_times = json_is_true(json_object_get(in, "ignore_times")),
                              .machine = json_is_true(json_object_get(in, "machine")),
                              .custom = json_is_array(ids),
                              .users = json_array_size(ids) > 0 ? helper__open_users(ids, err) : -1};
    if (err->code)
        return err->code;
    if (open_folder(helper__text(in, "volume"), &job.volume, err) ||
        open_pipe(helper__text(in, "from"), O_RDONLY, &job.from, err) ||
        open_pipe(helper__text(in, "to"), O_WRONLY, &job.to, err))
        return err->code;
    job.tree = sandbox__clone(job.volume);
    job.on_nfs = helper__is_nfs(job.volume);
    job.no_btrfs = job.receives && !helper__is_btrfs(job.volume);
    int status = run_job(&job, err);
    if (guards_marks(&job))
        remove_foreign_marks(job.volume);
    if (status || !job.receives)
        return status; /* the exit closes the descriptors */
    if (!job.privileged && helper__remove_devices(job.volume, err))
        return err->code;
    return helper__sync_volume(job.volume, err);
}
