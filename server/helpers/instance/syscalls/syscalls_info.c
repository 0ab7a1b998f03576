/* Intercepted system calls that create nothing: sysinfo, and the scheduling of the guest's own processes. */
#include "server/helpers/common/command.h"
#include "syscalls.h"
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysinfo.h>
#include <sys/wait.h>
#include <unistd.h>

enum { TEXT_BYTES = 8 << 10 };

/* ---- sysinfo ---- */

static bool read_text(const char *path, char out[TEXT_BYTES])
{
    int file = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = file >= 0 ? read(file, out, TEXT_BYTES - 1) : -1;
    out[n > 0 ? n : 0] = '\0';
    if (file >= 0) {
        close(file);
    }
    return n > 0;
}

/* Reads a number from a cgroup file. Returns `otherwise` if it is missing or unlimited. */
static uint64_t read_value(const char *group, const char *file, uint64_t otherwise)
{
    char text[TEXT_BYTES], *path = xasprintf("%s/%s", group, file), *end = text;
    uint64_t value = read_text(path, text) ? strtoull(text, &end, 10) : 0;
    free(path);
    return end == text ? otherwise : value;
}

/* Returns the path of the process's cgroup for this controller, or NULL. The caller frees it. */
static char *find_group(int32_t pid, const char *controller)
{
    char path[64], text[TEXT_BYTES], *save = NULL, *group = NULL;
    snprintf(path, sizeof path, "/proc/%d/cgroup", pid);
    if (!read_text(path, text)) {
        return NULL;
    }
    for (char *line = strtok_r(text, "\n", &save); line != NULL && group == NULL; line = strtok_r(NULL, "\n", &save)) {
        char *names = strchr(line, ':'), *place = names != NULL ? strchr(names + 1, ':') : NULL;
        if (place == NULL) {
            continue;
        }
        *place++ = '\0';
        if (str_eq(names + 1, controller)) {
            group = xasprintf("/sys/fs/cgroup/%s%s", controller, place);
        } else if (names[1] == '\0' && access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0) {
            group = xasprintf("/sys/fs/cgroup%s", place);
        }
    }
    return group;
}

/* Reports the lowest memory limit of the cgroup and its ancestors, and the usage under that limit. */
static void report_memory(int32_t init, struct sysinfo *info)
{
    char *group = find_group(init, "memory");
    while (group != NULL && strlen(group) > strlen("/sys/fs/cgroup/")) {
        uint64_t limit = read_value(group, "memory.max", read_value(group, "memory.limit_in_bytes", UINT64_MAX)),
                 used = read_value(group, "memory.current", read_value(group, "memory.usage_in_bytes", 0));
        if (limit < info->totalram) {
            info->totalram = limit;
            info->freeram = limit > used ? limit - used : 0;
            info->bufferram = info->sharedram = 0;
            info->totalswap = info->freeswap = 0; /* swap beyond the limit is not guaranteed */
        }
        *strrchr(group, '/') = '\0';
    }
    free(group);
}

/* Returns the seconds since the container's init started. */
static long container_uptime(int32_t init, long uptime)
{
    char path[64], text[TEXT_BYTES];
    unsigned long long begun = 0;
    snprintf(path, sizeof path, "/proc/%d/stat", init);
    const char *fields = read_text(path, text) ? strrchr(text, ')') : NULL;
    if (fields == NULL ||
        sscanf(fields + 1, " %*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %*u %*u %*d %*d %*d %*d %*d %*d %llu",
               &begun) != 1) {
        return uptime;
    }
    return uptime - (long)(begun / (unsigned long long)sysconf(_SC_CLK_TCK));
}

int syscall_sysinfo(const struct caller_files *files, int32_t init, uint64_t address)
{
    struct sysinfo info;
    if (sysinfo(&info) < 0) {
        return SYSCALL_GO_ON;
    }
    info.totalram *= info.mem_unit;
    info.freeram *= info.mem_unit;
    info.bufferram *= info.mem_unit;
    info.sharedram *= info.mem_unit;
    info.totalswap *= info.mem_unit;
    info.freeswap *= info.mem_unit;
    info.totalhigh = info.freehigh = 0;
    info.mem_unit = 1;
    report_memory(init, &info);
    info.uptime = container_uptime(init, info.uptime);
    char *group = find_group(init, "pids");
    info.procs = (unsigned short)read_value(group != NULL ? group : "", "pids.current", info.procs);
    free(group);
    int memory = openat(files->process, "mem", O_WRONLY | O_CLOEXEC);
    ssize_t n = memory >= 0 ? pwrite(memory, &info, sizeof info, (off_t)address) : -1;
    return n == (ssize_t)sizeof info ? 0 : n < 0 ? -EFAULT : SYSCALL_GO_ON;
}

/* ---- sched_setscheduler ---- */

/* Returns the caller's PID in its own namespace, which the argument 0 stands for. */
static int64_t namespace_pid(int process)
{
    char text[TEXT_BYTES];
    int file = openat(process, "status", O_RDONLY | O_CLOEXEC);
    ssize_t n = file >= 0 ? read(file, text, sizeof text - 1) : 0;
    text[n > 0 ? n : 0] = '\0';
    char *line = strstr(text, "\nNSpid:"), *end = line != NULL ? strchr(line + 1, '\n') : NULL;
    if (end == NULL) {
        return -1;
    }
    *end = '\0';
    return strtoll(strrchr(line, '\t') + 1, NULL, 10);
}

int syscall_scheduler(const struct caller_files *files, const uint64_t args[3])
{
    struct sched_param param;
    const int policy = (int)args[1];
    int64_t pid = (int32_t)args[0] != 0 ? (int32_t)args[0] : namespace_pid(files->process);
    int numbers = openat(files->process, "ns/pid", O_RDONLY | O_CLOEXEC), status = 0;
    if (pid <= 0 || numbers < 0 ||
        pread(files->memory, &param, sizeof param, (off_t)args[2]) != (ssize_t)sizeof param ||
        setns(numbers, CLONE_NEWPID) < 0) {
        return SYSCALL_GO_ON;
    }
    pid_t child = fork(); /* only a child joins the PID namespace, where it can name no outside process */
    if (child == 0) {
        _exit(sched_setscheduler((pid_t)pid, policy, &param) < 0 ? errno : 0);
    }
    while (child > 0 && waitpid(child, &status, 0) < 0 && errno == EINTR) {
    }
    return child > 0 && WIFEXITED(status) ? -WEXITSTATUS(status) : -EPERM;
}
