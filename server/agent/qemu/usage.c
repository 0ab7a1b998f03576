/* What the host sees of a machine's resource usage, from the machine's cgroups. */
#include "machine.h"
#include "proto/core/time_units.h"
#include "qemu_runtime.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/counters.h"
#include "server/helpers/machine/cgroups.h"
#include "server/model/instances/metrics.h"
#include <stdlib.h>

enum { FILE_BYTES_MAX = 64 << 10 };

struct counter {
    const char *file, *word; /* `word` is NULL if the file has only one number */
    uint64_t factor;
};

/* `counters` has one element for each version of cgroups. Returns 0 if the host has no such counter. */
static uint64_t read_counter(int64_t pid, const char *controller, const struct counter counters[2])
{
    bool v2 = false;
    char *group = machine_cgroups_find(pid, controller, &v2);
    if (group == NULL) {
        return 0;
    }
    const struct counter *counter = &counters[v2];
    char *path = xasprintf("%s/%s", group, counter->file);
    struct buf text = {0};
    const bool found = file_read(path, FILE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL;
    const uint64_t value = found ? host_number_after(text.data, counter->word) * counter->factor : 0;
    buf_free(&text);
    free(path);
    free(group);
    return value;
}

static uint64_t cpu_ns(int64_t pid)
{
    static const struct counter counters[] = {{"cpuacct.usage", NULL, 1}, {"cpu.stat", "usage_usec ", NS_PER_US}};
    return read_counter(pid, "cpuacct", counters);
}

/* The guest's memory is shared memory, so this counts the pages that the guest has touched. */
static uint64_t memory_bytes(int64_t pid)
{
    static const struct counter counters[] = {{"memory.stat", "total_shmem ", 1}, {"memory.stat", "shmem ", 1}};
    return read_counter(pid, "memory", counters);
}

int machine__host_state(struct host *host, const char *key, json_t **out, struct error *err)
{
    json_t *status = NULL;
    if (machine__status(host, key, &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_int_t pid = json_integer_value(json_object_get(status, "pid"));
    json_decref(status);
    *out = json_pack("{s:I, s:i, s:I, s:I}", "pid", pid, "processes", -1, "cpu", (json_int_t)cpu_ns(pid), "memory",
                     (json_int_t)memory_bytes(pid));
    return STATUS_OK;
}

void qemu__host_metrics(struct host *host, const InstanceStatus *instance, const struct mounts *mounts,
                        struct arena *arena, struct metrics *out)
{
    static const char *const labels[] = {"cpu", "0", "mode", "user", NULL};
    const struct metrics_owner owner = {instance->project, instance->name, runtime_qemu.type};
    metrics_add_time(out, &owner, labels, cpu_ns(instance->pid));
    char *key = host_container_name(instance->project, instance->name);
    char *path = runtime_file(host, key, RUNTIME_LIMITS_FILE);
    json_t *limits = json_load_file(path, 0, NULL);
    const uint64_t total = (uint64_t)json_integer_value(json_object_get(limits, "memory"));
    const uint64_t used = memory_bytes(instance->pid), unused = total > used ? total - used : 0;
    if (total > 0) {
        metrics_add(out, &owner, MEMORY_TOTAL, NULL, total);
        metrics_add(out, &owner, MEMORY_FREE, NULL, unused);
        metrics_add(out, &owner, MEMORY_AVAILABLE, NULL, unused);
    }
    json_decref(limits);
    free(path);
    free(key);
}
