/* Opens QEMU's descriptors, and starts QEMU in new namespaces. */
#include "ceph_sockets.h"
#include "description.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    FDS_MAX = DESCRIPTION_QEMU_AGENT_FD + 1,
    /* QEMU's UID and GID are this plus the supervisor's PID. The range lies above the usual subordinate IDs. */
    FIRST_USER = 0x70000000,
};

/* fds[i] becomes QEMU's descriptor i, unless it is -1. */
struct descriptors {
    int fds[FDS_MAX];
    size_t count;
};

static int add_channel(struct descriptors *theirs, int *ours, struct error *err)
{
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, pair) < 0) {
        return error_errno(err, errno, "Failed to create a socket pair");
    }
    *ours = pair[0];
    theirs->fds[theirs->count++] = pair[1];
    return STATUS_OK;
}

static int open_file(const json_t *file, struct error *err)
{
    const char *path = helper__text(file, "path"), *access = helper__text(file, "access");
    const char *slash = strrchr(path, '/');
    if (str_eq(access, "connect") && slash != NULL) {
        char *directory = xasprintf("%.*s", (int)(slash - path), path);
        const int fd = control_connect(directory, slash + 1, SOCK_STREAM, err);
        free(directory);
        if (fd < 0) {
            error_set(err, STATUS_INTERNAL, "Failed to connect to %s", path);
        }
        return fd;
    }
    const int fd = open(path, (str_eq(access, "write") ? O_RDWR | O_NOFOLLOW : O_RDONLY) | O_CLOEXEC);
    if (fd < 0) {
        error_errno(err, errno, "Failed to open %s", path);
    }
    return fd;
}

/* The process exits after a failure, so nothing is closed then. */
static int open_descriptors(struct supervisor *supervisor, struct descriptors *theirs, int *output, struct error *err)
{
    const json_t *files = json_object_get(supervisor->description, "files");
    if (json_array_size(files) > DESCRIPTION_FILES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "QEMU can start with at most %d files", DESCRIPTION_FILES_MAX);
    }
    int ends[2];
    const int null = open("/dev/null", O_RDONLY | O_CLOEXEC);
    if (null < 0 || pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create QEMU's standard streams");
    }
    *output = ends[0];
    *theirs = (struct descriptors){{null, ends[1], fcntl(ends[1], F_DUPFD_CLOEXEC, 0)}, DESCRIPTION_MONITOR_FD};
    if (add_channel(theirs, &supervisor->monitor_fd, err) != STATUS_OK ||
        add_channel(theirs, &supervisor->serial_fd, err) != STATUS_OK ||
        add_channel(theirs, &supervisor->agent_fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(files); i++) {
        const int fd = open_file(json_array_get(files, i), err);
        if (fd < 0) {
            return (int)err->code;
        }
        theirs->fds[theirs->count++] = fd;
    }
    while (theirs->count < DESCRIPTION_QEMU_AGENT_FD) {
        theirs->fds[theirs->count++] = -1;
    }
    return add_channel(theirs, &supervisor->qemu_agent_fd, err);
}

static bool place_descriptors(struct descriptors *theirs)
{
    for (size_t i = 0; i < theirs->count; i++) {
        if (theirs->fds[i] >= 0 && (theirs->fds[i] = fcntl(theirs->fds[i], F_DUPFD, FDS_MAX)) < 0) {
            return false;
        }
    }
    for (size_t i = 0; i < theirs->count; i++) {
        if (theirs->fds[i] < 0) {
            close((int)i);
        } else if (dup2(theirs->fds[i], (int)i) < 0) {
            return false;
        }
    }
    return close_range((unsigned)theirs->count, ~0U, 0) == 0;
}

[[noreturn]] static void become_qemu(const json_t *description, struct descriptors *theirs, uid_t user)
{
    static char *const environment[] = {"PATH=/usr/bin:/bin", "LC_ALL=C", NULL};
    const json_t *arguments = json_object_get(description, "arguments");
    const char **argv = xcalloc(json_array_size(arguments) + 1, sizeof *argv);
    for (size_t i = 0; i < json_array_size(arguments); i++) {
        argv[i] = json_string_value(json_array_get(arguments, i));
    }
    ceph_sockets__intercept();
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    struct error err = ERROR_INIT;
    struct pollfd supervisor_gone = {DESCRIPTION_MONITOR_FD, POLLRDHUP, 0};
    if (argv[0] == NULL || !place_descriptors(theirs)) {
        _exit(1);
    }
    if (jail__enter(description, user, &err) == STATUS_OK && poll(&supervisor_gone, 1, 0) == 0) {
        execve(argv[0], (char *const *)argv, environment);
        error_errno(&err, errno, "Failed to run %s", argv[0]);
    }
    dprintf(STDERR_FILENO, "%s\n", err.text);
    _exit(1);
}

int launch__qemu(struct supervisor *supervisor, int *output, struct error *err)
{
    struct descriptors theirs = {0};
    if (open_descriptors(supervisor, &theirs, output, err) != STATUS_OK) {
        return (int)err->code;
    }
    const uid_t user = FIRST_USER + (uid_t)getpid();
    ceph_sockets__prepare();
    /* Not unshare() and fork(), after which all further children would be in QEMU's PID namespace. */
    const long flags = CLONE_NEWPID | CLONE_NEWNET | CLONE_NEWIPC | CLONE_NEWUTS | SIGCHLD;
    const pid_t pid = (pid_t)syscall(SYS_clone, flags, NULL, NULL, NULL, NULL);
    if (pid < 0) {
        return error_errno(err, errno, "Failed to create QEMU's process");
    }
    if (pid == 0) {
        become_qemu(supervisor->description, &theirs, user);
    }
    supervisor->qemu_pid = pid;
    for (size_t i = 0; i < theirs.count; i++) {
        if (theirs.fds[i] >= 0) {
            close(theirs.fds[i]);
        }
    }
    return STATUS_OK;
}
