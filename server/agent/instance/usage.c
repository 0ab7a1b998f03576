/* See usage.h. */
#include "usage.h"

#include "proto/core/time_units.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/counters.h"
#include "server/agent/system/host_context.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { FILE_MAX = 256 * 1024 };

static uint64_t read_number(const char *path, const char *word)
{
    struct buf text = {0};
    bool there = file_read(path, FILE_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data;
    uint64_t number = there ? host_number_after(text.data, word) : 0;
    buf_free(&text);
    return number;
}

static uint64_t read_group_number(const char *group, const char *file, const char *word)
{
    char *path = xasprintf("%s/%s", group, file);
    uint64_t number = read_number(path, word);
    free(path);
    return number;
}

static uint64_t memory_used(const struct host *host, const InstanceStatus *instance)
{
    bool v2 = false;
    char *group = runtime_cgroup(host, instance, "memory", &v2);
    if (!group)
        return 0;
    uint64_t all = read_group_number(group, v2 ? "memory.current" : "memory.usage_in_bytes", NULL);
    uint64_t cached = read_group_number(group, "memory.stat", v2 ? "inactive_file " : "total_inactive_file ");
    free(group);
    return all > cached ? all - cached : 0;
}

static uint64_t cpu_time_used(const struct host *host, const InstanceStatus *instance)
{
    bool v2 = false;
    char *group = runtime_cgroup(host, instance, "cpuacct", &v2);
    if (!group)
        return 0;
    uint64_t used = v2 ? read_group_number(group, "cpu.stat", "usage_usec ") * NS_PER_US
                       : read_group_number(group, "cpuacct.usage", NULL);
    free(group);
    return used;
}

/* Sums the first line of /proc/stat, which has the time in each state, except for `idle` and `iowait`. */
static uint64_t busy_ns(void)
{
    enum { STATES = 8, IDLE = 3, IOWAIT = 4 };
    struct buf text = {0};
    uint64_t ticks = 0;
    if (file_read("/proc/stat", FILE_MAX, &text, ERROR_IGNORED) == STATUS_OK && str_prefix(text.data, "cpu ")) {
        char *at = text.data + strlen("cpu ");
        for (int i = 0; i < STATES; i++) {
            uint64_t spent = strtoull(at, &at, 10);
            ticks += i == IDLE || i == IOWAIT ? 0 : spent;
        }
    }
    buf_free(&text);
    return ticks * (1000000000ULL / (uint64_t)sysconf(_SC_CLK_TCK));
}

void host__usage(struct host *host, struct arena *arena, Covey__Internal__V1__HostUsage *out)
{
    enum { KIB = 1024 };
    Covey__Internal__V1__InstanceStatus **all = NULL;
    size_t count = 0;
    covey__internal__v1__host_usage__init(out);
    host_instances(host, arena, &all, &count);
    out->instances = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        if (all[i]->pid <= 0)
            continue;
        Covey__Internal__V1__InstanceUsage *one = arena_alloc(arena, sizeof(*one));
        covey__internal__v1__instance_usage__init(one);
        one->project = all[i]->project;
        one->name = all[i]->name;
        one->memory = memory_used(host, all[i]);
        one->cpu_ns = cpu_time_used(host, all[i]);
        out->instances[out->n_instances++] = one;
    }
    uint64_t available = read_number("/proc/meminfo", "MemAvailable:") * KIB;
    out->memory = read_number("/proc/meminfo", "MemTotal:") * KIB;
    out->memory_used = out->memory > available ? out->memory - available : 0;
    out->cpus = (uint32_t)sysconf(_SC_NPROCESSORS_ONLN);
    out->cpu_ns = busy_ns();
    out->taken_ns = time_mono_ms() * 1000000;
}
