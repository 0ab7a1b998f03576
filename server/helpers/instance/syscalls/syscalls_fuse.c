/* File systems that a FUSE program of the container mounts (security.syscalls.intercept.mount.fuse), so that the host's
 * kernel never parses the disk. The program runs with the caller's privileges, in its namespaces (so that it ends with
 * the container), in its cgroups, and under the container's seccomp policy. */
#include "server/helpers/common/command.h"
#include "syscalls.h"
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <seccomp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/wait.h>
#include <unistd.h>

enum { GROUPS_BYTES = 8 << 10, NOT_THERE = 127 };

/* Joins the caller's cgroup in each hierarchy. Lines look like "4:memory:/lxc.payload.c1", or "0::/…" for version 2. A
 * cgroup that accepts no more processes is skipped. */
static void join_groups(const struct caller_files *files)
{
    char text[GROUPS_BYTES], *save = NULL;
    int file = openat(files->process, "cgroup", O_RDONLY | O_CLOEXEC);
    ssize_t n = file >= 0 ? read(file, text, sizeof text - 1) : 0;
    text[n > 0 ? n : 0] = '\0';
    close(file);
    for (char *line = strtok_r(text, "\n", &save); line != NULL; line = strtok_r(NULL, "\n", &save)) {
        char *names = strchr(line, ':'), *group = names != NULL ? strchr(names + 1, ':') : NULL;
        if (group == NULL) {
            continue;
        }
        *group++ = '\0';
        names += str_prefix(names + 1, "name=") ? 1 + strlen("name=") : 1;
        char *path = xasprintf("/sys/fs/cgroup/%s%s/cgroup.procs", names, group);
        int procs = open(path, O_WRONLY | O_CLOEXEC);
        if (write(procs, "0", 1) < 0) {
            errno = 0;
        }
        close(procs);
        free(path);
    }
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
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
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
    join_groups(files);
    if (policy != NULL && syscall_become(&here, caller, uid, gid) && seccomp_load(policy) == 0) {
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
