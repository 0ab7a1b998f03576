/* Limits of a container as lines of its liblxc configuration. */
#include "config_build.h"
#include "container.h"
#include "proto/core/cleanup.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/counters.h"
#include "server/agent/system/group_limits.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/common/own_groups.h"
#include <string.h>
#include <sys/sysinfo.h>

enum { MEMORY_STAT_BYTES_MAX = 64 << 10 };

int config__limits(struct config_builder *b, struct error *err)
{
    const struct host_groups groups = {GROUPS_ROOT, b->host->kernel.cgroup2};
    struct group_value values[GROUP_VALUES_MAX];
    size_t count;
    if (group_limits(&groups, b->spec, b->arena, values, &count, err))
        return err->code;
    for (size_t i = 0; i < count; i++)
        if (!values[i].usual)
            CONFIG_LINE(values[i].file, "lxc.%s.%s = %s", groups.v2 ? "cgroup2" : "cgroup", values[i].file,
                        values[i].value);
    return STATUS_OK;
}

int container__check_limits(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const struct host_groups groups = {GROUPS_ROOT, host->kernel.cgroup2};
    struct arena arena;
    arena_init(&arena);
    const int status = group_limits_check(&groups, spec, &arena, err);
    arena_clear(&arena);
    return status;
}

/* Returns the cgroup values, or NULL with an error. Leaves out the files that raw.lxc sets. */
json_t *container__describe_limits(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const struct host_groups groups = {GROUPS_ROOT, host->kernel.cgroup2};
    const char *raw = config__get(spec, "raw.lxc");
    struct group_value values[GROUP_VALUES_MAX];
    struct arena arena;
    size_t count;
    arena_init(&arena);
    json_t *list = group_limits(&groups, spec, &arena, values, &count, err) ? NULL : json_array();
    for (size_t i = 0; list && i < count; i++)
        if (!raw || !strstr(raw, values[i].file))
            json_array_append_new(list, json_pack("{s:s, s:s, s:b}", "file", values[i].file, "value", values[i].value,
                                                  "usual", values[i].usual));
    arena_clear(&arena);
    return list;
}

static enum limit_group group_of_value(const json_t *value)
{
    static const struct {
        const char *controller;
        enum limit_group group;
    } groups[] = {{"pids.", LIMITS_PROCESSES}, {"memory.", LIMITS_MEMORY}, {"cpuset.", LIMITS_CPUS},
                  {"cpu.", LIMITS_CPU_TIME}, {"blkio.", LIMITS_DISK}, {"io.", LIMITS_DISK}, {"hugetlb.", LIMITS_HUGE_PAGES}};
    const char *file = json_string_value(json_object_get(value, "file"));
    for (size_t i = 0; i < sizeof groups / sizeof *groups && file != NULL; i++) {
        if (str_prefix(file, groups[i].controller)) {
            return groups[i].group;
        }
    }
    return LIMIT_GROUPS;
}

/* The groups are in the order of group_limits(), so equal limits give equal lists. */
json_t *container__merge_limits(const json_t *present, const json_t *wanted, enum limit_group group)
{
    json_t *merged = json_array();
    for (enum limit_group each = 0; each < LIMIT_GROUPS; each++) {
        const json_t *values = each == group ? wanted : present;
        for (size_t i = 0; i < json_array_size(values); i++) {
            if (group_of_value(json_array_get(values, i)) == each) {
                json_array_append(merged, json_array_get(values, i));
            }
        }
    }
    return merged;
}

/* Returns the last value for this file, or 0 if it has no limit. */
static int64_t find_limit(const json_t *values, const char *file)
{
    int64_t bytes = 0;
    for (size_t i = 0; i < json_array_size(values); i++) {
        const json_t *item = json_array_get(values, i);
        if (str_eq(json_string_value(json_object_get(item, "file")), file) &&
            parse_i64(json_string_value(json_object_get(item, "value")), 0, INT64_MAX, &bytes) != 0) {
            bytes = 0;
        }
    }
    return bytes;
}

/* Returns the bytes that the container could only swap out, or has swapped out; 0 if that is unknown. */
static uint64_t measure_kept_memory(struct host *host, const char *key)
{
    AUTO(buf_free) struct buf text = {0};
    bool v2 = false;
    registry__lock(host);
    const struct instance *one = instances__find(host, key);
    const int64_t pid = one != NULL ? one->pid : 0;
    registry__unlock(host);
    AUTO(free_memory) char *group = pid > 0 ? own_groups__directory(pid, "memory", &v2) : NULL;
    AUTO(free_memory) char *path = group != NULL ? xasprintf("%s/memory.stat", group) : NULL;
    if (path == NULL || file_read(path, MEMORY_STAT_BYTES_MAX, &text, ERROR_IGNORED) != STATUS_OK ||
        text.data == NULL) {
        return 0;
    }
    return host_number_after(text.data, "total_rss ") + host_number_after(text.data, "total_shmem ") +
           host_number_after(text.data, "total_swap ");
}

/* With cgroup v1, the kernel refuses a limit below the memory that it cannot free. With v2 it accepts any limit. */
int container__check_memory(struct host *host, const char *key, json_t *values, struct error *err)
{
    struct sysinfo info;
    const char *file =
        sysinfo(&info) == 0 && info.totalswap == 0 ? "memory.limit_in_bytes" : "memory.memsw.limit_in_bytes";
    const int64_t limit = find_limit(values, file);
    const uint64_t kept = limit > 0 ? measure_kept_memory(host, key) : 0;
    if (kept <= (uint64_t)limit) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The kernel refuses %lld for \"%s\": the container has %llu bytes that cannot be freed",
                     (long long)limit, file, (unsigned long long)kept);
}
