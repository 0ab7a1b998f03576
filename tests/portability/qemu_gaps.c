/* Preloaded into the arm64 programs of tests/portability/arm64. It emulates kernel interfaces that qemu-user lacks,
 * and skips the tests that the file $COVEY_QEMU_SKIPS lists. */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/fs.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include <cmocka.h>

enum {
    SYSCALL_ARGUMENTS = 6,
    LINE_BYTES_MAX = 256,
    EXIT_SKIPPED = 77, /* see tests/runner.py */
};

/* ---- asynchronous writes, as libraft uses them: each one completes while it is submitted ---- */

struct context {
    long capacity, count;
    struct io_event events[];
};

static pthread_mutex_t contexts_lock = PTHREAD_MUTEX_INITIALIZER;

static long aio_setup(unsigned capacity, struct context **out)
{
    *out = calloc(1, sizeof **out + capacity * sizeof(struct io_event));
    if (*out == NULL) {
        return -1;
    }
    (*out)->capacity = capacity;
    return 0;
}

/* Returns the number of bytes, or a negative error number. */
static long write_now(const struct iocb *request)
{
    const int fd = (int)request->aio_fildes;
    const void *data = (const void *)(uintptr_t)request->aio_buf;
    const ssize_t size = request->aio_lio_opcode == IOCB_CMD_PWRITEV
                             ? pwritev(fd, data, (int)request->aio_nbytes, request->aio_offset)
                             : pwrite(fd, data, request->aio_nbytes, request->aio_offset);
    return size < 0 || ((request->aio_rw_flags & RWF_DSYNC) && fdatasync(fd) < 0) ? -errno : size;
}

static long aio_submit(struct context *context, long count, struct iocb **requests)
{
    if (count != 1 ||
        (requests[0]->aio_lio_opcode != IOCB_CMD_PWRITE && requests[0]->aio_lio_opcode != IOCB_CMD_PWRITEV)) {
        abort(); /* not emulated */
    }
    const struct iocb request = *requests[0];
    const struct io_event event = {.data = request.aio_data, .obj = (uintptr_t)requests[0], .res = write_now(&request)};
    pthread_mutex_lock(&contexts_lock);
    if (context->count == context->capacity) {
        abort();
    }
    context->events[context->count++] = event;
    pthread_mutex_unlock(&contexts_lock);
    return (request.aio_flags & IOCB_FLAG_RESFD) && eventfd_write((int)request.aio_resfd, 1) < 0 ? -1 : 1;
}

static long aio_get_events(struct context *context, long capacity, struct io_event *out)
{
    pthread_mutex_lock(&contexts_lock);
    const long count = context->count < capacity ? context->count : capacity;
    context->count -= count;
    memcpy(out, context->events, (size_t)count * sizeof *out);
    memmove(context->events, context->events + count, (size_t)context->count * sizeof *out);
    pthread_mutex_unlock(&contexts_lock);
    return count;
}

long syscall(long number, ...)
{
    void *args[SYSCALL_ARGUMENTS];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < SYSCALL_ARGUMENTS; i++) {
        args[i] = va_arg(list, void *);
    }
    va_end(list);
    switch (number) {
    case SYS_io_setup:
        return aio_setup((unsigned)(uintptr_t)args[0], args[1]);
    case SYS_io_submit:
        return aio_submit(args[0], (long)args[1], args[2]);
    case SYS_io_getevents:
        return aio_get_events(args[0], (long)args[2], args[3]);
    case SYS_io_destroy:
        free(args[0]);
        return 0;
    default:
        break;
    }
    static typeof(syscall) *_Atomic real;
    if (real == NULL) {
        real = dlsym(RTLD_NEXT, "syscall");
    }
    return real(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

/* ---- SO_COOKIE: a socket's inode number identifies it as well ---- */

int getsockopt(int fd, int level, int name, void *value, socklen_t *size)
{
    struct stat status;
    if (level != SOL_SOCKET || name != SO_COOKIE) {
        return (int)syscall(SYS_getsockopt, fd, level, name, value, size);
    }
    if (fstat(fd, &status) < 0) {
        return -1;
    }
    *(uint64_t *)value = status.st_ino;
    return 0;
}

/* ---- FS_IOC_FSGETXATTR: no file has attributes, because QEMU cannot set them either ---- */

int ioctl(int fd, unsigned long request, ...)
{
    va_list list;
    va_start(list, request);
    void *argument = va_arg(list, void *);
    va_end(list);
    if (request != FS_IOC_FSGETXATTR) {
        return (int)syscall(SYS_ioctl, fd, request, argument);
    }
    *(struct fsxattr *)argument = (struct fsxattr){0};
    return 0;
}

/* ---- /proc/PID/stat: QEMU invents the start time of its own process, but passes on the main thread's file ---- */

int open(const char *path, int flags, ...)
{
    char own[LINE_BYTES_MAX];
    va_list list;
    va_start(list, flags);
    const mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(list, mode_t) : 0;
    va_end(list);
    const int pid = getpid();
    snprintf(own, sizeof own, "/proc/%d/stat", pid);
    if (strcmp(path, own) == 0) {
        snprintf(own, sizeof own, "/proc/%d/task/%d/stat", pid, pid);
        path = own;
    }
    return openat(AT_FDCWD, path, flags, mode);
}

/* ---- skips ---- */

/* Returns whether the list has this program followed by `suffix`. `reason` gets the comment above that line. */
static bool is_listed(const char *suffix, char reason[LINE_BYTES_MAX])
{
    const char *path = getenv("COVEY_QEMU_SKIPS");
    char wanted[LINE_BYTES_MAX], line[LINE_BYTES_MAX];
    if (path == NULL || strncmp(program_invocation_short_name, "test_", strlen("test_")) != 0) {
        return false;
    }
    snprintf(wanted, sizeof wanted, "unit/%s%s\n", program_invocation_short_name + strlen("test_"), suffix);
    *strchr(wanted, '_') = '/'; /* test_DIRECTORY_NOUN */
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        abort();
    }
    bool found = false;
    while (!found && fgets(line, sizeof line, file) != NULL) {
        if (line[0] == '#') {
            snprintf(reason, LINE_BYTES_MAX, "%s", line + strspn(line, "# "));
        }
        found = strcmp(line, wanted) == 0;
    }
    fclose(file);
    return found;
}

static void skip_case(void **state)
{
    skip();
}

int _cmocka_run_group_tests(const char *group, const struct CMUnitTest *const tests, const size_t count,
                            CMFixtureFunction setup, CMFixtureFunction teardown)
{
    struct CMUnitTest *changed = calloc(count, sizeof *changed);
    if (changed == NULL) {
        abort();
    }
    for (size_t i = 0; i < count; i++) {
        char suffix[LINE_BYTES_MAX / 2], reason[LINE_BYTES_MAX];
        snprintf(suffix, sizeof suffix, ":%s", tests[i].name);
        changed[i] =
            is_listed(suffix, reason) ? (struct CMUnitTest){.name = tests[i].name, .test_func = skip_case} : tests[i];
    }
    typeof(_cmocka_run_group_tests) *real = dlsym(RTLD_NEXT, "_cmocka_run_group_tests");
    const int failed = real(group, changed, count, setup, teardown);
    free(changed);
    return failed;
}

__attribute__((constructor)) static void start(void)
{
    char reason[LINE_BYTES_MAX] = "";
    unsetenv("LD_PRELOAD"); /* the host's programs cannot load this library; QEMU sets it again for arm64 programs */
    if (is_listed("", reason)) {
        printf("skipped: %s", reason);
        exit(EXIT_SKIPPED);
    }
}
