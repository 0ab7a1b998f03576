/* See detached.h. */
#include "detached.h"

#include "proto/core/core.h"

#include <dirent.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <unistd.h>

enum { COMMAND_LINE_BYTES_MAX = 64 << 10, PID_FILE_BYTES_MAX = 32 };

/* Compares the arguments after the program's name with a list. Unless `whole` is set, more may follow. */
static bool arguments_match(int pid, const char *const *arguments, bool whole)
{
    char *path = xasprintf("/proc/%d/cmdline", pid);
    struct buf text = {0};
    bool same = file_read(path, COMMAND_LINE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0;
    size_t at = same ? strlen(text.data) + 1 : 0;
    for (; same && *arguments != NULL; arguments++) {
        same = at < text.len && str_eq(text.data + at, *arguments);
        at += strlen(*arguments) + 1;
    }
    same = same && (!whole || at == text.len);
    buf_free(&text);
    free(path);
    return same;
}

bool detached_has_arguments(int pid, const char *const *arguments)
{
    return arguments_match(pid, arguments, true);
}

/* The pidfd is opened before the command line is read, so that the PID cannot pass to another process in between. */
static int open_if_server(const char *number, const char *first_argument, int *pid)
{
    int64_t value = 0;
    const int pidfd = parse_i64(number, 2, INT32_MAX, &value) == 0 ? pidfd_open((pid_t)value, 0) : -1;
    if (pidfd < 0) {
        return -1;
    }
    if (!arguments_match((int)value, (const char *const[]){first_argument, NULL}, false)) {
        close(pidfd);
        return -1;
    }
    *pid = (int)value;
    return pidfd;
}

static int search_processes(const char *first_argument, int *pid)
{
    DIR *processes = opendir("/proc");
    if (processes == NULL) {
        return -1;
    }
    int pidfd = -1;
    for (const struct dirent *entry; pidfd < 0 && (entry = readdir(processes)) != NULL;) {
        pidfd = open_if_server(entry->d_name, first_argument, pid);
    }
    closedir(processes);
    return pidfd;
}

int detached_find(const char *option, const char *pid_file, int *pid)
{
    char *first_argument = xasprintf("%s%s", option, pid_file);
    struct buf text = {0};
    int pidfd = -1;
    if (file_read(pid_file, PID_FILE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0) {
        text.data[strcspn(text.data, "\n")] = '\0';
        pidfd = open_if_server(text.data, first_argument, pid);
    } else {
        pidfd = search_processes(first_argument, pid);
    }
    buf_free(&text);
    free(first_argument);
    return pidfd;
}

static bool exits_within(int pidfd, int ms)
{
    struct pollfd entry = {.fd = pidfd, .events = POLLIN};
    return poll(&entry, 1, ms) > 0;
}

bool detached_alive(int pidfd)
{
    return pidfd >= 0 && !exits_within(pidfd, 0);
}

void detached_stop(int pidfd, int grace_ms)
{
    if (!detached_alive(pidfd)) {
        return;
    }
    pidfd_send_signal(pidfd, SIGTERM, NULL, 0);
    if (!exits_within(pidfd, grace_ms)) {
        pidfd_send_signal(pidfd, SIGKILL, NULL, 0);
        exits_within(pidfd, grace_ms);
    }
}
