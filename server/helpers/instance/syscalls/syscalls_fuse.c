/* File systems that a FUSE program of the container mounts (security.syscalls.intercept.mount.fuse), so that the host's
 * kernel never parses the disk. The program runs with the caller's privileges, in its namespaces (so that it ends with
 * the container), in its cgroups, and under the container's seccomp policy. */
#include "proto/core/proc.h"
#include "server/helpers/common/command.h"
#include "syscalls.h"
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <seccomp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/wait.h>
#include <unistd.h>

enum { NOT_THERE = 127, OWN_GROUPS_BYTES_MAX = 1 << 20 };

/* Returns the directory in which the cgroup's hierarchy is mounted, if it is. The caller frees it. */
static char *hierarchy_of(const char *root, const struct proc_cgroup *group)
{
    if (*group->controllers != '\0') {
        return xasprintf("%s/%s", root,
                         group->controllers + (str_prefix(group->controllers, "name=") ? strlen("name=") : 0));
    }
    char *marker = xasprintf("%s/cgroup.controllers", root);
    const bool only_v2 = access(marker, F_OK) == 0;
    free(marker);
    return xasprintf("%s%s", root, only_v2 ? "" : "/unified");
}

static bool join_group(const char *hierarchy, const char *group)
{
    char *path = xasprintf("%s%s/cgroup.procs", hierarchy, group);
    const int procs = open(path, O_WRONLY | O_CLOEXEC);
    free(path);
    if (procs < 0) {
        return false;
    }
    const bool joined = write(procs, "0", 1) == 1;
    close(procs);
    return joined;
}

static bool is_own_group(const struct proc_cgroup *group)
{
    struct buf text = {0}; /* not by getpid(), which is a number in the container's namespace */
    char *rest =
        file_read("/proc/self/cgroup", OWN_GROUPS_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK ? text.data : NULL;
    bool found = false;
    for (struct proc_cgroup own; !found && proc_next_cgroup(&rest, &own);) {
        found = str_eq(own.controllers, group->controllers) && str_eq(own.path, group->path);
    }
    buf_free(&text);
    return found;
}

/* The container can make a step fail, for example with a very long cgroup name. No hierarchy may be skipped then,
 * because the program would escape the container's limits. A hierarchy that is not writable needs no step: liblxc has
 * left the container in this process's cgroup there. */
bool syscall_join_groups(int process, const char *root)
{
    char *text = proc_read_at(process, "cgroup");
    char *rest = text;
    bool joined = text != NULL;
    for (struct proc_cgroup group; joined && proc_next_cgroup(&rest, &group);) {
        char *hierarchy = hierarchy_of(root, &group);
        joined = access(hierarchy, F_OK) != 0 || join_group(hierarchy, group.path) || is_own_group(&group);
        free(hierarchy);
    }
    free(text);
    return joined;
}

static char *options_of(const struct fuse_mount *mount)
{
    static const struct {
        uint64_t flag;
        const char *option;
    } kinds[] = {{MS_RDONLY, "ro"},     {MS_NOSUID, "nosuid"},   {MS_NODEV, "nodev"},
                 {MS_NOEXEC, "noexec"}, {MS_NOATIME, "noatime"}, {MS_SYNCHRONOUS, "sync"}};
    struct buf options = {0};
    buf_puts(&options, mount->data);
    for (size_t i = 0; i < countof(kinds); i++) {
        if (mount->flags & kinds[i].flag) {
            buf_printf(&options, "%s%s", options.len > 0 ? "," : "", kinds[i].option);
        }
    }
    return buf_take(&options);
}

/* Runs in a child, and returns only on failure. */
static void run_fuse_program(const struct caller_files *files, const struct caller *caller,
                             const struct fuse_mount *mount, uint32_t uid, uint32_t gid)
{
    const struct caller_path here = {.process = files->process, .folder = AT_FDCWD};
    char *environment[] = {"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", NULL};
    char *options = options_of(mount), *source = xasprintf("%s#%s", mount->program, mount->source);
    char *arguments[] = {"mount.fuse", source, (char *)mount->target, *options != '\0' ? "-o" : NULL, options, NULL};
    scmp_filter_ctx policy = syscall_policy_read(syscall_rules.policy);
    if (policy != NULL && syscall_join_groups(files->process, "/sys/fs/cgroup") &&
        syscall_impersonate(&here, caller, uid, gid) && seccomp_load(policy) == 0) {
        execvpe(arguments[0], arguments, environment);
    }
    free(options);
    free(source);
}

int syscall_mount_by_program(const struct caller_files *files, const struct caller *caller,
                             const struct fuse_mount *mount)
{
    uint32_t uid = 0, gid = 0;
    int numbers = openat(files->process, "ns/pid", O_RDONLY | O_CLOEXEC), status = 0;
    if (numbers < 0 || !syscall_is_mapped(files->process, "uid_map", caller->uid, &uid) ||
        !syscall_is_mapped(files->process, "gid_map", caller->gid, &gid) || setns(numbers, CLONE_NEWPID) < 0) {
        return -EPERM;
    }
    pid_t child = fork(); /* only a child joins the container's PID namespace */
    if (child == 0) {
        run_fuse_program(files, caller, mount, uid, gid);
        _exit(NOT_THERE);
    }
    while (child > 0 && waitpid(child, &status, 0) < 0 && errno == EINTR) {
    }
    if (child < 0 || !WIFEXITED(status)) {
        return -EPERM;
    }
    return WEXITSTATUS(status) == 0 ? 0 : WEXITSTATUS(status) == NOT_THERE ? -ENODEV : -EINVAL;
}
