/* Starts restic in a root directory of its own. That gives each volume the same path in every backup, which restic
 * needs to skip unchanged files, and keeps restored links from reaching the host. restic keeps the host's network. */
#include "restic.h"

#include "server/helpers/common/confine.h"
#include "server/helpers/common/system_root.h"
#include "server/model/machines/machine_files.h"
#include "sparse_files.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <sched.h>
#include <seccomp.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { EXIT_NOT_STARTED = 127, ENVIRONMENT_MAX = 24 };

#define PROGRAM "/restic"
#define REPOSITORY "/repository"
#define AUTHORITIES "/authorities.pem"

/* ---- the root directory ---- */

static int attach(const struct restic_mount *what, struct error *err)
{
    struct mount_attr attributes = {.attr_set = MOUNT_ATTR_NODEV | (what->writable ? 0 : MOUNT_ATTR_RDONLY)};
    struct mount_attr no_times = {.attr_set = MOUNT_ATTR_NOATIME, .attr_clr = MOUNT_ATTR__ATIME};
    struct mount_attr mapped = {.attr_set = MOUNT_ATTR_IDMAP, .userns_fd = (uint64_t)what->users};
    const char *inside = what->target + 1;
    if (access(inside, F_OK) < 0 && dir_make(inside, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int tree = open_tree(AT_FDCWD, what->source, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    if (tree < 0 || mount_setattr(tree, "", AT_EMPTY_PATH, &attributes, sizeof attributes) < 0) {
        return error_errno(err, errno, "Failed to open %s", what->source);
    }
    /* New access times would end the sharing between clones. A host that is a container may refuse the change. */
    (void)mount_setattr(tree, "", AT_EMPTY_PATH, &no_times, sizeof no_times);
    if (what->users >= 0 && mount_setattr(tree, "", AT_EMPTY_PATH, &mapped, sizeof mapped) < 0) {
        return error_errno(err, errno,
                           "The snapshot %s has another UID/GID map than its instance or volume: delete it, leave out "
                           "the snapshots, or use a target with format=archive. An idmapped mount has failed",
                           strrchr(what->target, '/') + 1);
    }
    if (move_mount(tree, "", AT_FDCWD, inside, MOVE_MOUNT_F_EMPTY_PATH) < 0) {
        return error_errno(err, errno, "Failed to mount %s", what->source);
    }
    close(tree);
    return STATUS_OK;
}

/* Also recognizes a FUSE mount whose server has died, below which restic would read an empty disk. */
static int attach_if_mounted(struct arena *arena, struct restic_mount part, const char *name, struct error *err)
{
    struct statx info;
    part.source = arena_printf(arena, "%s/%s", part.source, name);
    part.target = arena_printf(arena, "%s/%s", part.target, name);
    const bool is_mounted =
        statx(AT_FDCWD, part.source, AT_SYMLINK_NOFOLLOW | AT_STATX_DONT_SYNC, STATX_TYPE, &info) == 0 &&
        (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
    return is_mounted ? attach(&part, err) : STATUS_OK;
}

/* What the host has mounted in a volume is not part of it, except a file system that is its `rootfs`, and the file of a
 * raw RBD image. That file cannot be idmapped, and checks no permissions. */
static int attach_volume(struct arena *arena, const struct restic_mount *volume, struct error *err)
{
    struct restic_mount disk = *volume;
    disk.users = -1;
    if (attach(volume, err) != STATUS_OK || attach_if_mounted(arena, *volume, "rootfs", err) != STATUS_OK) {
        return (int)err->code;
    }
    return attach_if_mounted(arena, disk, "rootfs/" MACHINE_DISK_NAME, err);
}

static int write_file(const char *path, const char *text, struct error *err)
{
    if (helper__make_parent(path + 1, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_write_atomic(path + 1, text, strlen(text), 0600, err);
}

static int add_host_files(const struct restic_session *session, struct error *err)
{
    static const char *const paths[] = {"/usr",       "/lib",          "/lib64", "/etc/ld.so.cache", "/etc/resolv.conf",
                                        "/etc/hosts", "/etc/ssl/certs"};
    for (size_t i = 0; i < countof(paths); i++) {
        if (access(paths[i], F_OK) == 0 && helper__bind_read_only(paths[i], paths[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return helper__bind_read_only(helper__text(session->in, "program"), PROGRAM, err);
}

static int attach_served(int tree, const char *target, struct error *err)
{
    if (dir_make(target + 1, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    return move_mount(tree, "", AT_FDCWD, target + 1, MOVE_MOUNT_F_EMPTY_PATH) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to mount %s", target);
}

/* restic mounts with the program fusermount3. */
static int prepare_mount_point(const char *path, struct error *err)
{
    static const char *const devices[] = {"/dev/fuse", "/dev/null"};
    if (dir_make(path + 1, 0700, err) != STATUS_OK || dir_make("dev", 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(devices); i++) {
        if (mknod(devices[i] + 1, S_IFREG, 0) < 0 || mount(devices[i], devices[i] + 1, NULL, MS_BIND, NULL) < 0) {
            return error_errno(err, errno, "Failed to mount %s", devices[i]);
        }
    }
    return STATUS_OK;
}

static int enter_root(struct restic_session *session, const struct restic_run *run, int served, struct error *err)
{
    const char *directory = helper__text(session->repository, "directory");
    const char *authorities = helper__text(session->repository, "authorities");
    const struct restic_mount own[] = {
        {helper__text(session->in, "cache"), "/cache", true, -1},
        {arena_printf(&session->arena, "%s/tmp", helper__text(session->in, "run")), "/tmp", true, -1},
        {helper__text(session->repository, "location"), REPOSITORY, true, -1}};
    const bool has_directory = *directory != '\0' && access(own[2].source, F_OK) == 0;
    if (helper__make_root(MS_NOSUID | MS_NODEV, "size=80m,mode=0755", err) != STATUS_OK ||
        add_host_files(session, err) != STATUS_OK || attach(&own[0], err) != STATUS_OK ||
        attach(&own[1], err) != STATUS_OK || (has_directory && attach(&own[2], err) != STATUS_OK) ||
        (*authorities != '\0' && write_file(AUTHORITIES, authorities, err) != STATUS_OK) ||
        (run->mount_point != NULL && prepare_mount_point(run->mount_point, err) != STATUS_OK) ||
        (run->file != NULL && write_file(run->file, run->file_text, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < run->mount_count; i++) {
        if (attach_volume(&session->arena, &run->mounts[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (served >= 0 && attach_served(served, run->served_at, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sparse__mount_covers(run->covers, run->cover_count, err) != STATUS_OK || helper__pivot_root(err) != STATUS_OK) {
        return (int)err->code;
    }
    return chdir(access("/work", F_OK) == 0 ? "/work" : "/") == 0 ? STATUS_OK
                                                                  : error_errno(err, errno, "Failed to enter /work");
}

/* ---- privileges ---- */

/* Returns a user or group that owns a part of the repository and that `ids` lacks, or -1. */
static int64_t find_unmapped_owner(struct restic_session *session, const struct id_ranges *ids, bool group)
{
    static const char *const parts[] = {".", "config", "keys", "locks", "data", "index", "snapshots"};
    const char *location = helper__text(session->repository, "location");
    const bool is_directory = *helper__text(session->repository, "directory") != '\0';
    for (size_t i = 0; i < countof(parts) && is_directory; i++) {
        struct stat st;
        if (stat(arena_printf(&session->arena, "%s/%s", location, parts[i]), &st) < 0) {
            continue; /* restic reports that */
        }
        const int64_t owner = group ? st.st_gid : st.st_uid;
        if (id_ranges_inside(ids, group, owner) < 0) {
            return owner;
        }
    }
    return -1;
}

/* In this namespace, restic sees owners, ACLs and capabilities as the container does. Its privileges apply only to the
 * files of users and groups that have an ID there. It remains the host's root, which owns the cache, so that user gets
 * a spare ID. So does the owner of a repository on a share that is mounted for another user. A backup may then have
 * files with the second ID, which every restore must be able to create. */
static int open_users(struct restic_session *session, const struct restic_run *run, struct error *err)
{
    const struct id_ranges *ids = run->ids;
    const bool restores = run->mount_count > 0 && run->mounts[0].writable;
    struct id_range items[2 * ID_RANGES_MAX + 4];
    struct id_ranges all = {items, ids->count};
    if (ids->count > (size_t)2 * ID_RANGES_MAX) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The UID/GID map has too many ranges");
        return -1;
    }
    memcpy(items, ids->items, ids->count * sizeof *items);
    for (int group = 0; group <= 1; group++) {
        if (id_ranges_inside(ids, group, 0) < 0) {
            items[all.count++] = (struct id_range){.group = group, .inside = RESTIC_HOST_ROOT_ID, .size = 1};
        }
        int64_t owner = find_unmapped_owner(session, &all, group);
        if (owner < 0 && restores && id_ranges_inside(ids, group, RESTIC_NOBODY_ID) < 0) {
            owner = RESTIC_NOBODY_ID;
        }
        if (owner >= 0 && id_ranges_outside(ids, group, RESTIC_OWNER_ID) < 0) {
            items[all.count++] = (struct id_range){.group = group, .host = owner, .inside = RESTIC_OWNER_ID, .size = 1};
        }
    }
    json_t *map = id_ranges_json(&all);
    const int users = helper__open_users(map, err);
    json_decref(map);
    return users;
}

/* Only ambient capabilities survive the exec of a user that is not the namespace's root. */
static int limit_privileges(const struct restic_run *run, int users, struct error *err)
{
    uint32_t kept = 1U << CAP_DAC_OVERRIDE | (run->mount_point != NULL ? 1U << CAP_SYS_ADMIN : 0);
    if (run->ids != NULL) {
        kept |= 1U << CAP_CHOWN | 1U << CAP_DAC_READ_SEARCH | 1U << CAP_FOWNER | 1U << CAP_FSETID | 1U << CAP_SETFCAP |
                1U << CAP_MKNOD | (users < 0 ? 1U << CAP_SYS_ADMIN : 0); /* for the attributes trusted.* */
    }
    struct __user_cap_header_struct head = {_LINUX_CAPABILITY_VERSION_3, 0};
    struct __user_cap_data_struct data[2] = {{kept, kept, kept}, {0, 0, 0}};
    bool limited = (users < 0 || setns(users, CLONE_NEWUSER) == 0) && syscall(SYS_capset, &head, data) == 0;
    for (unsigned capability = 0; capability < 32 && limited; capability++) {
        limited = (kept >> capability & 1) == 0 || prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, capability, 0, 0) == 0;
    }
    return limited && prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0
               ? STATUS_OK
               : error_errno(err, errno, "Failed to limit the privileges of restic");
}

/* restic preallocates each file that it updates, which would fill the holes of a disk. It ignores a refusal. */
static int refuse_preallocation(struct error *err)
{
    scmp_filter_ctx filter = seccomp_init(SCMP_ACT_ALLOW);
    return filter != NULL && seccomp_rule_add(filter, SCMP_ACT_ERRNO(EOPNOTSUPP), SCMP_SYS(fallocate), 0) == 0 &&
                   seccomp_load(filter) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "Failed to load the seccomp filter of restic");
}

/* ---- the program ---- */

static int build_environment(struct restic_session *session, const char *out[ENVIRONMENT_MAX], struct error *err)
{
    static const char *const constant[] = {"RESTIC_FEATURES=device-id-for-hardlinks", /* snapshots differ in it */
                                           "RESTIC_CACHE_DIR=/cache",
                                           "RESTIC_PROGRESS_FPS=1",
                                           "TMPDIR=/tmp",
                                           "GODEBUG=netdns=go",
                                           "PATH=/usr/bin"};
    static const char *const variables[][2] = {{"AWS_ACCESS_KEY_ID", "access_key"},
                                               {"AWS_SECRET_ACCESS_KEY", "secret_key"},
                                               {"AWS_SESSION_TOKEN", "session_token"},
                                               {"AWS_DEFAULT_REGION", "region"},
                                               {"HTTPS_PROXY", "proxy"},
                                               {"NO_PROXY", "proxy_ignore"}};
    const json_t *repository = session->repository;
    struct arena *arena = &session->arena;
    const bool is_directory = *helper__text(repository, "directory") != '\0';
    /* Without them, restic would ask the metadata service of a cloud. */
    if (!is_directory &&
        (*helper__text(repository, "access_key") == '\0' || *helper__text(repository, "secret_key") == '\0')) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A bucket needs an access key and a secret key");
    }
    size_t count = countof(constant);
    memcpy(out, constant, sizeof constant);
    for (size_t i = 0; i < countof(variables); i++) {
        if (*helper__text(repository, variables[i][1]) != '\0') {
            out[count++] = arena_printf(arena, "%s=%s", variables[i][0], helper__text(repository, variables[i][1]));
        }
    }
    if (*helper__text(repository, "authorities") != '\0') {
        out[count++] = "RESTIC_CACERT=" AUTHORITIES;
    }
    out[count++] =
        arena_printf(arena, "RESTIC_REPOSITORY=%s", is_directory ? REPOSITORY : helper__text(repository, "location"));
    out[count++] = arena_printf(arena, "RESTIC_PASSWORD=%.*s", (int)strcspn(session->keys, ","), session->keys);
    out[count] = NULL;
    return STATUS_OK;
}

static const char **build_arguments(struct restic_session *session, const struct restic_run *run)
{
    const int64_t bytes_per_second = helper__number(session->repository, "bytes_per_second", 0);
    struct restic_run all = {0};
    const bool virtual_host = json_is_true(json_object_get(session->repository, "virtual_host"));
    RESTIC_ADD(session, &all, "restic", "--cleanup-cache",
               virtual_host ? "--option=s3.bucket-lookup=dns" : "--option=s3.bucket-lookup=path");
    if (bytes_per_second > 0) {
        const char *rate = arena_printf(&session->arena, "%lld", (long long)(bytes_per_second + 1023) / 1024);
        RESTIC_ADD(session, &all, "--limit-upload", rate, "--limit-download", rate);
    }
    if (run->lock == RESTIC_NO_LOCK) {
        RESTIC_ADD(session, &all, "--no-lock");
    }
    for (size_t i = 0; i < run->count; i++) {
        RESTIC_ADD(session, &all, run->arguments[i]);
    }
    const char **list = arena_grow(&session->arena, all.arguments, all.count, sizeof *list);
    list[all.count] = NULL;
    return list;
}

/* restic takes a lock of its own host name for stale if no process has its ID, and tests that by sending SIGHUP. After
 * a reboot, any process of the host may have that ID. Returns in the first process of a new PID namespace. */
static int hide_processes(struct error *err)
{
    int status = 0;
    const pid_t pid = prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && unshare(CLONE_NEWPID) == 0 ? fork() : -1;
    if (pid <= 0) {
        return pid == 0 ? STATUS_OK : error_errno(err, errno, "Failed to create a PID namespace");
    }
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    _exit(WIFEXITED(status) ? WEXITSTATUS(status) : EXIT_NOT_STARTED);
}

/* Returns only after a failure. */
static int execute(struct restic_session *session, const struct restic_run *run, int users, int served,
                   struct error *err)
{
    const char *environment[ENVIRONMENT_MAX];
    if (unshare(CLONE_NEWUTS) < 0 || sethostname(session->host, strlen(session->host)) < 0) {
        return error_errno(err, errno, "Failed to set the host name of restic");
    }
    if ((run->unlocks && hide_processes(err) != STATUS_OK) ||
        build_environment(session, environment, err) != STATUS_OK ||
        enter_root(session, run, served, err) != STATUS_OK || limit_privileges(run, users, err) != STATUS_OK ||
        (run->keeps_holes && refuse_preallocation(err) != STATUS_OK)) {
        return (int)err->code;
    }
    execve(PROGRAM, (char *const *)(uintptr_t)build_arguments(session, run), (char *const *)(uintptr_t)environment);
    return error_errno(err, errno, "Failed to start restic");
}

int restic__start(struct restic_session *session, const struct restic_run *run, struct restic_descriptors fds,
                  pid_t *pid, struct error *err)
{
    const bool is_mapped = run->ids != NULL && run->ids->count > 0;
    const int users = is_mapped ? open_users(session, run, err) : -1;
    if (is_mapped && users < 0) {
        return (int)err->code;
    }
    *pid = fork();
    if (*pid == 0) {
        if (dup2(fds.output, STDOUT_FILENO) >= 0 && dup2(fds.messages, STDERR_FILENO) >= 0) {
            execute(session, run, users, fds.served, err);
            dprintf(fds.messages, "%s\n", err->text);
        }
        _exit(EXIT_NOT_STARTED);
    }
    const int why = errno;
    if (users >= 0) {
        close(users);
    }
    return *pid > 0 ? STATUS_OK : error_errno(err, why, "Failed to fork");
}
