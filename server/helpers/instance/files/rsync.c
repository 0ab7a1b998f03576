/* `rsync`: brings a folder to what another one is, by the program rsync, which sends only what differs. The other folder
 * is here, or at the other end of two pipes, where a helper like this one or a server of LXD runs its part. The files
 * keep the ids that they have on the disk, unless the program runs in a user namespace.
 *
 * What the other end sends is hostile: the program sees a root folder of its own with the volume and, to be read only,
 * /usr; it has the rights that files need and no others, no network and no processes but its own. */
#include "server/helpers/common/helper.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    MEMORY_BYTES_MAX = 2 << 29, /* address space of each process: lists of millions of files */
    SAID_BYTES_MAX = 400,       /* of the program's messages, the first ones */
    SOME_VANISHED =
        24,      /* exit code: files went while it read them, as they do in a volume in use. Both ends report it */
    PIPE_IN = 3, /* for the shell that stands for a remote one */
    PIPE_OUT = 4,
};

struct folders { /* opened; then what is shown of them, as trees of mounts. -1: none */
    int volume, other, usr, null;
};

struct job {
    struct folders open, trees;
    int from, to;       /* pipes; -1: the other folder is here */
    const char *stream; /* a stream of btrfs is received into this folder of the volume; the program is not rsync */
    int users;          /* user namespace in which the program runs; -1: the host's */
    bool receives, privileged, all, plain, custom;
    bool compress, no_delete;
    bool no_btrfs; /* the volume cannot hold the attributes btrfs.* */
};

/* ---- the program's root folder ---- */

static int graft(int tree, const char *name, bool only_read, struct error *err)
{
    struct mount_attr attributes = {.attr_set = MOUNT_ATTR_NODEV | (only_read ? MOUNT_ATTR_RDONLY : 0)};
    if (tree < 0 || mkdir(name, 0700) < 0 || move_mount(tree, "", AT_FDCWD, name, MOVE_MOUNT_F_EMPTY_PATH) < 0 ||
        mount_setattr(AT_FDCWD, name, AT_RECURSIVE, &attributes, sizeof(attributes)) < 0)
        return error_errno(err, errno, "Failed to show %s to rsync", name);
    return STATUS_OK;
}

/* The shell wants one. */
static int graft_null(int tree, struct error *err)
{
    int fd =
        mkdir("dev", 0755) < 0 || chmod("dev", 0755) < 0 ? -1 : open("dev/null", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || close(fd) < 0 || move_mount(tree, "", AT_FDCWD, "dev/null", MOVE_MOUNT_F_EMPTY_PATH) < 0)
        return error_errno(err, errno, "Failed to show /dev/null to rsync");
    return STATUS_OK;
}

/* By these the host knows what a volume is mounted from, whose it is, which ids it has: whoever sends its files neither
 * makes nor changes them. */
static const char *const guarded[] = {VOLUME_MARKS "uuid", VOLUME_MARKS "disk", VOLUME_MARKS "image", VOLUME_IDS,
                                      VOLUME_SHIFT};

static bool guards_marks(const struct job *job)
{
    return job->receives && job->from >= 0 && !job->stream && !job->custom;
}

/* What something is mounted on can be neither written, replaced nor removed here. */
static int guard_marks(struct error *err)
{
    struct mount_attr only_read = {.attr_set = MOUNT_ATTR_RDONLY};
    for (size_t i = 0; i < sizeof(guarded) / sizeof(guarded[0]); i++) {
        char path[64];
        snprintf(path, sizeof(path), "volume/%s", guarded[i]);
        int fd = open(path, O_RDONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (fd < 0 || close(fd) < 0 || mount(path, path, NULL, MS_BIND, NULL) < 0 ||
            mount_setattr(AT_FDCWD, path, 0, &only_read, sizeof(only_read)) < 0)
            return error_errno(err, errno, "Failed to guard %s", guarded[i]);
    }
    return STATUS_OK;
}

/* Those that were made only to be guarded go, and what the sender's volume says of itself. */
static void drop_foreign(int volume)
{
    struct stat st;
    for (size_t i = 0; i < sizeof(guarded) / sizeof(guarded[0]); i++)
        if (fstatat(volume, guarded[i], &st, AT_SYMLINK_NOFOLLOW) == 0 && st.st_size == 0)
            unlinkat(volume, guarded[i], 0);
    unlinkat(volume, BACKUP_CONFIG, 0);
}

/* A clone of a shared mount is a peer of the original, so what is mounted on it would appear on the host. Returns a
 * private clone, or -1. */
static int clone_tree(int directory, const char *path)
{
    struct mount_attr private = {.propagation = MS_PRIVATE};
    int tree = open_tree(directory, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH | AT_RECURSIVE);
    if (tree >= 0 && mount_setattr(tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &private, sizeof(private)) < 0) {
        close(tree);
        return -1;
    }
    return tree;
}

static int tree_of(int folder)
{
    return folder < 0 ? -1 : clone_tree(folder, "");
}

/* In the namespace in which they were opened: another one does not let us. */
static struct folders trees_of(const struct folders *open)
{
    return (struct folders){tree_of(open->volume), tree_of(open->other), clone_tree(AT_FDCWD, "/usr"),
                            clone_tree(AT_FDCWD, "/dev/null")};
}

/* A change of the user also clears the signal at the parent's death. */
static int enter_users(int users, struct error *err)
{
    if (setns(users, CLONE_NEWUSER) < 0 || setgroups(0, NULL) < 0 || setresgid(0, 0, 0) < 0 || setresuid(0, 0, 0) < 0 ||
        prctl(PR_SET_PDEATHSIG, SIGKILL) < 0)
        return error_errno(err, errno, "Failed to become the root user of the volume");
    return STATUS_OK;
}

static int enter(const struct job *job, struct error *err)
{
    static const char *const links[][2] = {{"usr/bin", "bin"}, {"usr/lib", "lib"}, {"usr/lib64", "lib64"}};
    const struct folders *trees = &job->trees;
    if (helper__make_root(MS_NOSUID | MS_NODEV, "size=64k,mode=0755", err))
        return err->code;
    if (graft(trees->usr, "usr", true, err) || graft_null(trees->null, err) ||
        graft(trees->volume, "volume", !job->receives, err) ||
        (job->open.other >= 0 && graft(trees->other, "other", true, err)) || (guards_marks(job) && guard_marks(err)))
        return err->code;
    for (size_t i = 0; i < sizeof(links) / sizeof(links[0]); i++)
        if (symlink(links[i][0], links[i][1]) < 0)
            return error_errno(err, errno, "Failed to make a root folder for rsync");
    if (helper__pivot_root(err) || (job->users >= 0 && enter_users(job->users, err)))
        return err->code;
    /* A receiving rsync cannot be told to skip device nodes. It creates them, and unwanted ones are removed afterwards. */
    return job->stream ? helper__keep_receive_rights(job->privileged, err)
                       : helper__keep_file_rights(job->receives, err);
}

/* ---- the program ---- */

/* It ends when the other end has said all; rsync waits for that. */
#define REMOTE_SHELL "sh -c \"exec 5<&0; cat <&5 >&4 & exec cat <&3\""

#define ARGUMENTS_MAX 32
struct arguments {
    const char *list[ARGUMENTS_MAX + 1];
    size_t count;
};

static void add(struct arguments *to, const char *const list[])
{
    for (size_t i = 0; list[i]; i++) {
        covey_assert(to->count < ARGUMENTS_MAX);
        to->list[to->count++] = list[i];
    }
}

/* Options of both ends must agree: these are those of LXD's servers, whose receiving end is told nothing by the other. `all`: hard links and access lists,
 * too, between servers of covey; `plain`: no extended attributes. */
static void choose(const struct job *job, struct arguments *out)
{
    /* Of a file that changed in the same second and kept its size only the nanoseconds tell. */
    static const char
        *const common[] = {"--numeric-ids", "--devices", "--partial", "--sparse", "--modify-window=-1", NULL},
               *const delete[] = {"--delete", NULL}, *const compress[] = {"--compress", "--compress-level=2", NULL},
               *const no_btrfs[] = {"--filter=-x btrfs.*", NULL},
               *const xattrs[] = {"--xattrs", "--filter=-x security.selinux", "--filter=-x trusted.*", NULL},
               *const none[] = {NULL};
    static const char *const marks[] = {"--exclude=/" VOLUME_MARKS "*", "--exclude=/" BACKUP_CONFIG "*", NULL},
                             *const all[] = {"-HA", NULL};
    static const char *const receive[] = {"--server", "-vlogDtpre.iLsfx", NULL},
                             *const receive_all[] = {"--server", "-vlHogDtpAre.iLsfx", NULL},
                             *const into[] = {".", "/volume", NULL};
    static const char *const send[] = {"-ar", NULL}, *const from[] = {"-e", REMOTE_SHELL, "/volume/", "there:/x", NULL};
    static const char *const here[] = {"/other/", "/volume/", NULL};
    const bool local = job->open.other >= 0;
    if (job->stream) {
        add(out, (const char *const[]){"btrfs", "receive", "-m", "/volume", job->stream, NULL});
        return;
    }
    out->list[out->count++] = "rsync";
    if (job->receives && !local)
        add(out, job->all ? receive_all : receive);
    else
        add(out, send);
    add(out, common);
    add(out, job->no_delete ? none : delete);
    add(out, job->compress ? compress : none);
    add(out, job->plain ? none : xattrs);
    add(out, job->no_btrfs && !job->plain ? no_btrfs : none);
    add(out, job->all && (local || !job->receives) ? all : none);
    add(out, job->custom ? none : marks);
    add(out, local ? here : job->receives ? into : from);
}

static void run_program(const struct job *job, int said)
{
    struct arguments arguments = {0};
    char *const environment[] = {"PATH=/usr/bin:/bin", "LC_ALL=C", NULL};
    choose(job, &arguments);
    signal(SIGPIPE, SIG_DFL);
    bool ready = dup2(said, STDERR_FILENO) >= 0;
    if (job->from >= 0 && job->receives)
        ready = ready && dup2(job->from, STDIN_FILENO) >= 0 && dup2(job->stream ? said : job->to, STDOUT_FILENO) >= 0;
    else
        ready = ready && dup2(said, STDOUT_FILENO) >= 0;
    if (job->from >= 0 && !job->receives) { /* numbers that neither has now */
        int from = fcntl(job->from, F_DUPFD_CLOEXEC, 64), to = fcntl(job->to, F_DUPFD_CLOEXEC, 64);
        ready = ready && from >= 0 && to >= 0 && dup2(from, PIPE_IN) >= 0 && dup2(to, PIPE_OUT) >= 0;
    }
    if (ready)
        execve(job->stream ? "/usr/bin/btrfs" : "/usr/bin/rsync", (char *const *)(uintptr_t)arguments.list,
               environment);
    dprintf(said, "Failed to start %s: %s\n", arguments.list[0], strerror(errno));
    _exit(127);
}

/* Its messages up to its end; what is more than fits is read and dropped. */
static void listen(int said, char text[SAID_BYTES_MAX + 1])
{
    char chunk[4096];
    size_t len = 0;
    for (ssize_t n = 1; n != 0;) {
        n = read(said, chunk, sizeof(chunk));
        if (n < 0 && errno != EINTR)
            break;
        size_t room = SAID_BYTES_MAX - len, take = n > 0 ? (size_t)n : 0;
        take = take < room ? take : room;
        memcpy(text + len, chunk, take);
        len += take;
    }
    text[len] = '\0';
    for (size_t i = 0; i < len; i++)
        if (text[i] == '\n')
            text[i] = i + 1 < len ? ' ' : '\0';
}

static int judge(int exit_status, const char *program, const char *said, struct error *err)
{
    int code = WIFEXITED(exit_status) ? WEXITSTATUS(exit_status) : -1;
    if (code == 0 || code == SOME_VANISHED)
        return STATUS_OK;
    if (code < 0)
        return error_set(err, STATUS_UNAVAILABLE, "%s was killed by signal %d", program, WTERMSIG(exit_status));
    return error_set(err, strstr(said, "No space left") ? STATUS_RESOURCE_EXHAUSTED : STATUS_DATA_LOSS,
                     "%s failed (%d): %s", program, code, said);
}

/* A child with namespaces of its own, whose child, their first process, becomes the program: all that this starts ends with it. */
static void child(const struct job *job, int said)
{
    struct error err = ERROR_INIT;
    if (helper__limit(MEMORY_BYTES_MAX, CLONE_NEWPID, &err)) {
        dprintf(said, "%s\n", err.text);
        _exit(127);
    }
    pid_t pid = fork();
    if (pid == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || enter(job, &err)) {
            dprintf(said, "%s\n", err.text);
            _exit(127);
        }
        run_program(job, said);
    }
    int status = 0;
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    if (pid > 0 && WIFSIGNALED(status))
        kill(getpid(), SIGKILL);
    _exit(pid > 0 ? WEXITSTATUS(status) : 127);
}

static int run(const struct job *job, struct error *err)
{
    int said[2], status = 0;
    char text[SAID_BYTES_MAX + 1];
    if (pipe2(said, O_CLOEXEC) < 0)
        return error_errno(err, errno, "Failed to make a pipe");
    pid_t pid = fork();
    if (pid < 0)
        return error_errno(err, errno, "Failed to fork");
    if (pid == 0)
        child(job, said[1]);
    close(said[1]);
    if (job->from >= 0) { /* else its end would not be seen */
        close(job->from);
        if (job->to >= 0)
            close(job->to);
    }
    listen(said[0], text);
    close(said[0]);
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    return judge(status, job->stream ? "btrfs receive" : "rsync", text, err);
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

int helper__receive_closed(int volume, const char *folder, int pipe, bool devices, struct error *err)
{
    char *path = xasprintf("/volume/%s", folder);
    struct job job = {.receives = true, .privileged = devices, .from = pipe, .to = -1, .stream = path, .users = -1};
    job.open = (struct folders){.volume = volume, .other = -1};
    job.trees = trees_of(&job.open);
    int status = run(&job, err);
    free(path);
    return status;
}

/* "volume"; "receives": it becomes what the other one is, else it is sent; "from" and "to" (pipes), or "other" (a folder here);
 * "ids": it is a custom volume, whose files the other end sees with the inner ids of these ranges; "privileged": device nodes are kept;
 * "all", "plain", "compress", "no_delete": see choose(). */
int helper__rsync(const json_t *in, json_t *out, struct error *err)
{
    const json_t *ids = json_object_get(in, "ids");
    struct job job = {.receives = json_is_true(json_object_get(in, "receives")),
                      .privileged = json_is_true(json_object_get(in, "privileged")),
                      .all = json_is_true(json_object_get(in, "all")),
                      .plain = json_is_true(json_object_get(in, "plain")),
                      .compress = json_is_true(json_object_get(in, "compress")),
                      .no_delete = json_is_true(json_object_get(in, "no_delete")),
                      .custom = json_is_array(ids),
                      .users = json_array_size(ids) > 0 ? helper__open_users(ids, err) : -1};
    if (err->code)
        return err->code;
    if (open_folder(helper__text(in, "volume"), &job.open.volume, err) ||
        open_folder(helper__text(in, "other"), &job.open.other, err) ||
        open_pipe(helper__text(in, "from"), O_RDONLY, &job.from, err) ||
        open_pipe(helper__text(in, "to"), O_WRONLY, &job.to, err))
        return err->code;
    job.trees = trees_of(&job.open);
    job.no_btrfs = job.receives && !helper__is_btrfs(job.open.volume);
    int status = run(&job, err);
    if (guards_marks(&job))
        drop_foreign(job.open.volume);
    if (status || !job.receives)
        return status; /* this process ends now, and its files with it */
    if (!job.privileged && helper__remove_devices(job.open.volume, err))
        return err->code;
    return helper__sync_volume(job.open.volume, err);
}
