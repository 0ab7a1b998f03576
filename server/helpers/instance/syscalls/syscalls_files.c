/* Performs an intercepted system call for a guest. Its arguments are copied once into this process. A child resolves
 * paths with the caller's own privileges, namespaces and directories, and passes back only what it has opened. So no
 * name from the guest is looked up with the host's privileges. Those are used only for the last step: creating one of a
 * few harmless devices, or setting one attribute on a file that the container owns. */
#include "proto/core/proc.h"
#include "server/helpers/common/confine.h"
#include "syscalls.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <limits.h>
#include <linux/capability.h>
#include <sched.h>
#include <seccomp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { PAGE = 4096 };
#define OPAQUE "trusted.overlay.opaque" /* marks an overlayfs directory that hides lower layers */

/* ---- the caller ---- */

static bool same_namespace(int process, int32_t init)
{
    char path[64];
    struct stat own, container;
    snprintf(path, sizeof(path), "/proc/%d/ns/user", init);
    return fstatat(process, "ns/user", &own, 0) == 0 && stat(path, &container) == 0 && own.st_ino == container.st_ino &&
           own.st_dev == container.st_dev;
}

/* The line lists the thread's ID in each PID namespace, the innermost last. Returns 0 if there is none. */
static int32_t innermost_id(const char *line)
{
    int32_t id = 0;
    for (int used = 0; *line == '\t' && sscanf(line, "%" SCNd32 "%n", &id, &used) == 1;)
        line += used;
    return id;
}

bool syscall_read_caller(int process, struct caller *out)
{
    char *text = proc_read_at(process, "status");
    if (!text)
        return false;
    out->inner_tid = innermost_id(proc_status_field(text, "NSpid"));
    const bool complete = sscanf(proc_status_field(text, "Uid"), "%*u %*u %*u %u", &out->uid) == 1 &&
                          sscanf(proc_status_field(text, "Gid"), "%*u %*u %*u %u", &out->gid) == 1 &&
                          sscanf(proc_status_field(text, "CapEff"), "%" SCNx64, &out->capabilities) == 1 &&
                          sscanf(proc_status_field(text, "Umask"), "%o", &out->umask) == 1 &&
                          sscanf(proc_status_field(text, "Tgid"), "%" SCNd32, &out->pid) == 1;
    free(text);
    return complete;
}

bool syscall_is_mapped(int process, const char *map, uint32_t id, uint32_t *inside)
{
    char *text = proc_read_at(process, map);
    bool found = false;
    for (const char *line = text ? text : ""; *line && !found; line += strcspn(line, "\n"), line += *line == '\n') {
        unsigned first, host, size;
        found = sscanf(line, "%u %u %u", &first, &host, &size) == 3 && id >= host && id - host < size;
        if (found && inside)
            *inside = id - host + first;
    }
    free(text);
    return found;
}

bool syscall_read_text(int memory, uint64_t address, char *out, size_t size)
{
    for (size_t length = 0; length < size;) {
        size_t part = PAGE - (address + length) % PAGE; /* the next page may not be mapped */
        part = part < size - length ? part : size - length;
        ssize_t n = pread(memory, out + length, part, (off_t)(address + length));
        if (n <= 0)
            return false;
        if (memchr(out + length, 0, (size_t)n))
            return true;
        length += (size_t)n;
    }
    return false;
}

/* ---- resolving paths with the caller's privileges ---- */

bool syscall_impersonate(const struct caller_path *place, const struct caller *caller, uint32_t uid, uint32_t gid)
{
    char name[32] = "cwd";
    struct __user_cap_header_struct head = {_LINUX_CAPABILITY_VERSION_3, 0};
    uint32_t low = (uint32_t)caller->capabilities, high = (uint32_t)(caller->capabilities >> 32);
    struct __user_cap_data_struct data[2] = {{low, low, 0}, {high, high, 0}};
    if (place->folder != AT_FDCWD)
        snprintf(name, sizeof(name), "fd/%d", place->folder);
    int users = openat(place->process, "ns/user", O_RDONLY | O_CLOEXEC),
        mounts = openat(place->process, "ns/mnt", O_RDONLY | O_CLOEXEC),
        root = openat(place->process, "root", O_PATH | O_DIRECTORY | O_CLOEXEC),
        from = openat(place->process, name, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (users < 0 || mounts < 0 || root < 0 || from < 0 || prctl(PR_SET_DUMPABLE, 0) < 0 || setgroups(0, NULL) < 0 ||
        setns(users, CLONE_NEWUSER) < 0 || setns(mounts, CLONE_NEWNS) < 0 || fchdir(root) < 0 || chroot(".") < 0 ||
        fchdir(from) < 0)
        return false;
    for (int right = 0; right <= CAP_LAST_CAP; right++) /* so that programs that it runs gain no capabilities */
        if (!(caller->capabilities >> right & 1) && prctl(PR_CAPBSET_DROP, right) < 0 && errno != EINVAL)
            return false;
    return prctl(PR_SET_KEEPCAPS, 1) == 0 && setresgid(gid, gid, gid) == 0 && setresuid(uid, uid, uid) == 0 &&
           syscall(SYS_capset, &head, data) == 0;
}

static int open_as_caller(const struct caller_path *place, const struct caller *caller, uint32_t uid, uint32_t gid)
{
    if (!syscall_impersonate(place, caller, uid, gid))
        return -EPERM;
    int found = open(place->path, O_PATH | O_CLOEXEC | (place->make ? O_DIRECTORY : 0));
    return found < 0 || (place->make && faccessat(found, ".", W_OK | X_OK, AT_EACCESS) < 0) ||
                   (place->rights && syscall(SYS_faccessat2, found, "", place->rights, AT_EACCESS | AT_EMPTY_PATH) < 0)
               ? -errno
               : found;
}

int syscall_resolve(const struct caller_path *place, const struct caller *caller)
{
    int sockets[2], answer = -EPERM, *handed = NULL;
    uint32_t uid, gid;
    union {
        struct cmsghdr head;
        char space[CMSG_SPACE(sizeof(int))];
    } control = {.space = {0}};
    struct iovec data = {&answer, sizeof(answer)};
    struct msghdr message = {.msg_iov = &data, .msg_iovlen = 1, .msg_control = control.space};
    if (!syscall_is_mapped(place->process, "uid_map", caller->uid, &uid) ||
        !syscall_is_mapped(place->process, "gid_map", caller->gid, &gid) ||
        socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) < 0)
        return -EPERM;
    pid_t pid = fork();
    if (pid == 0) {
        answer = open_as_caller(place, caller, uid, gid);
        if (answer >= 0) {
            message.msg_controllen = sizeof(control.space);
            control.head = (struct cmsghdr){CMSG_LEN(sizeof(int)), SOL_SOCKET, SCM_RIGHTS};
            memcpy(CMSG_DATA(&control.head), &answer, sizeof(answer));
        }
        _exit(sendmsg(sockets[1], &message, MSG_NOSIGNAL) < 0);
    }
    close(sockets[1]);
    message.msg_controllen = sizeof(control.space);
    if (pid < 0 || recvmsg(sockets[0], &message, MSG_CMSG_CLOEXEC) != sizeof(answer))
        answer = -EPERM;
    else if (CMSG_FIRSTHDR(&message))
        handed = (int *)(void *)CMSG_DATA(CMSG_FIRSTHDR(&message));
    close(sockets[0]);
    return handed ? *handed : answer < 0 ? answer : -EPERM;
}

/* ---- the calls ---- */

static bool device_allowed(mode_t mode, uint64_t device)
{
    static const struct {
        unsigned major, minor;
    } allowed[] = {{1, 3}, {1, 5}, {1, 7}, {1, 8},
                   {1, 9}, {5, 0}, {5, 1}}; /* null, zero, full, random, urandom, tty, console */
    for (size_t i = 0; i < countof(allowed); i++)
        if (S_ISCHR(mode) && major(device) == allowed[i].major && minor(device) == allowed[i].minor)
            return true;
    return false; /* anybody may create 0:0, the whiteout of overlayfs */
}

static int make_device(const struct caller_files *files, const struct caller *caller, int folder, uint64_t path,
                       mode_t mode, uint64_t device)
{
    char text[PATH_MAX];
    if (!device_allowed(mode, device) || !(caller->capabilities >> CAP_MKNOD & 1) ||
        !syscall_read_text(files->memory, path, text, sizeof(text)))
        return SYSCALL_CONTINUE;
    char *slash = strrchr(text, '/'), *name = slash ? slash + 1 : text;
    if (!*name || str_eq(name, ".") || str_eq(name, ".."))
        return SYSCALL_CONTINUE;
    char last[NAME_MAX + 1];
    if (strlen(name) > NAME_MAX)
        return -ENAMETOOLONG;
    memcpy(last, name, strlen(name) + 1);
    *name = 0;
    struct caller_path place = {files->process, *text == '/' ? AT_FDCWD : folder, *text ? text : ".", true, 0};
    int parent = syscall_resolve(&place, caller);
    if (parent < 0)
        return parent;
    umask(caller->umask);
    if (!helper__own_files_as(caller->uid, caller->gid))
        return -EPERM;
    return mknodat(parent, last, mode, (dev_t)device) < 0 ? -errno : 0;
}

static int set_opaque(const struct caller_files *files, const struct caller *caller, const uint64_t *args)
{
    char path[PATH_MAX], name[XATTR_NAME_MAX + 1], value, link[32];
    struct stat st;
    if (args[3] != 1 || !(caller->capabilities >> CAP_SYS_ADMIN & 1) ||
        !syscall_read_text(files->memory, args[1], name, sizeof(name)) || !str_eq(name, OPAQUE) ||
        pread(files->memory, &value, 1, (off_t)args[2]) != 1 || value != 'y' ||
        !syscall_read_text(files->memory, args[0], path, sizeof(path)))
        return SYSCALL_CONTINUE;
    struct caller_path place = {files->process, AT_FDCWD, path, false, 0};
    int file = syscall_resolve(&place, caller);
    if (file < 0)
        return file;
    if (fstat(file, &st) < 0 || !syscall_is_mapped(files->process, "uid_map", st.st_uid, NULL) ||
        !syscall_is_mapped(files->process, "gid_map", st.st_gid, NULL))
        return -EPERM;
    snprintf(link, sizeof(link), "/proc/self/fd/%d", file);
    return setxattr(link, OPAQUE, &value, 1, (int)args[4]) < 0 ? -errno : 0;
}

int syscall_make(const struct seccomp_notif *request, const struct caller_files *files, int32_t init, int64_t *value)
{
    struct caller caller;
    const struct seccomp_data *call = &request->data;
    uint64_t args[6];
    memcpy(args, call->args, sizeof(args));
    if (call->arch != seccomp_arch_native() || !same_namespace(files->process, init) ||
        !syscall_read_caller(files->process, &caller) || seccomp_notify_id_valid(files->listener, request->id) < 0)
        return SYSCALL_CONTINUE;
#ifdef SYS_mknod
    if (call->nr == SYS_mknod)
        return make_device(files, &caller, AT_FDCWD, args[0], (mode_t)args[1], (uint32_t)args[2]);
#endif
    if (call->nr == SYS_mknodat)
        return make_device(files, &caller, (int)args[0], args[1], (mode_t)args[2], (uint32_t)args[3]);
    if (call->nr == SYS_mount)
        return syscall_mount(files, &caller, args);
    if (call->nr == SYS_bpf)
        return syscall_bpf(request, files, &caller, value);
    if (call->nr == SYS_sysinfo)
        return syscall_sysinfo(files, init, args[0]);
    if (call->nr == SYS_sched_setscheduler)
        return caller.capabilities >> CAP_SYS_NICE & 1 ? syscall_scheduler(files, &caller, args) : SYSCALL_CONTINUE;
    return call->nr == SYS_setxattr ? set_opaque(files, &caller, args) : SYSCALL_CONTINUE;
}
