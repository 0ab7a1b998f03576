/* Preloaded into the program that attaches to a container (exec_test.c). Files in the directory COVEY_TEST_FAULTS
 * select faults: `late` delays the first child that sends a PID on a socket, and is then removed; `refuse` makes
 * entering any namespace fail. */
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

enum { LATE_US = 200 * 1000, PATH_BYTES = 256 };

static pid_t program;
static atomic_bool *late; /* shared with the children, which cannot see the directory from inside the container */

static const char *fault(const char *name, char path[PATH_BYTES])
{
    const char *folder = getenv("COVEY_TEST_FAULTS");
    snprintf(path, PATH_BYTES, "%s/%s", folder != NULL ? folder : "/nonexistent", name);
    return path;
}

__attribute__((constructor)) static void begin(void)
{
    char path[PATH_BYTES];
    program = getpid();
    late = mmap(NULL, sizeof *late, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    atomic_store(late, unlink(fault("late", path)) == 0);
}

// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): the C library's are reserved
ssize_t write(int fd, const void *data, size_t size)
{
    int type = 0;
    socklen_t len = sizeof type;
    if (getpid() != program && size == sizeof(pid_t) && getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &len) == 0 &&
        atomic_exchange(late, false)) {
        usleep(LATE_US);
    }
    return syscall(SYS_write, fd, data, size);
}

// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name)
int setns(int fd, int kind)
{
    char path[PATH_BYTES];
    if (access(fault("refuse", path), F_OK) == 0) {
        errno = EPERM;
        return -1;
    }
    return (int)syscall(SYS_setns, fd, kind);
}
