/* See group_limits.h. */
#include "group_limits.h"

#include "server/model/device_rules.h"
#include "server/model/instances/key_rules.h"
#include "server/model/instances/swap_limit.h"
#include "server/model/keys/key_table.h"
#include "sysfs.h"
#include <glob.h>
#include <sched.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysinfo.h>
#include <unistd.h>

enum {
    CPU_SHARES_DEFAULT = 1024, /* v1 */
    CPU_WEIGHT_DEFAULT = 100,  /* v2 */
    CPU_WEIGHT_MIN = 2,
    PRIORITY_MAX = 10,
    SWAPPINESS_DEFAULT = 60,
    DISK_WEIGHT_STEP = 100, /* per step of priority */
    DISK_WEIGHT_MIN = 10,
    CONTROLLERS_BYTES_MAX = 4096,
};

struct cgroup_file { /* a file and its default value in one cgroup version */
    const char *file, *usual;
};

struct limits_builder {
    const struct host_groups *groups;
    const InstanceSpec *spec;
    struct arena *arena;
    struct group_value *out;
    size_t count;
    bool skips_defaults; /* a default cannot fail */
};

/* The root group of cgroup v2 has no limit files, so a child group shows whether the kernel accounts for swap. */
static bool v2_accounts_swap(const struct limits_builder *b)
{
    glob_t found = {0};
    bool accounts = access("/proc/swaps", F_OK) == 0;
    if (accounts && glob(arena_printf(b->arena, "%s/*/memory.max", b->groups->root), 0, NULL, &found) == 0) {
        globfree(&found);
        accounts = glob(arena_printf(b->arena, "%s/*/memory.swap.max", b->groups->root), 0, NULL, &found) == 0;
    }
    globfree(&found);
    return accounts;
}

bool group_has_controller(const char *root, const char *name)
{
    char *path = xasprintf("%s/cgroup.controllers", root);
    struct buf text = {0};
    bool found = false;
    char *rest = file_read(path, CONTROLLERS_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK ? text.data : NULL;
    while (rest != NULL && !found) {
        found = str_eq(strsep(&rest, " \n"), name);
    }
    buf_free(&text);
    free(path);
    return found;
}

/* Whether the host's cgroups have this file, as far as the root cgroup shows. */
static bool has_file(const struct limits_builder *b, const char *file)
{
    const char *root = b->groups->root;
    int length = (int)strcspn(file, ".");
    if (!b->groups->v2) {
        bool optional = str_prefix(file, "blkio.") || str_prefix(file, "hugetlb.") || str_prefix(file, "memory.memsw.");
        return access(arena_printf(b->arena, "%s/%.*s/%s", root, length, file, optional ? file : ""), F_OK) == 0;
    }
    return group_has_controller(root, arena_strndup(b->arena, file, (size_t)length)) &&
           (!str_prefix(file, "memory.swap.") || v2_accounts_swap(b));
}

/* Adds one value; NULL selects the default. `places` has the files for v1 and v2. */
static int add_value(struct limits_builder *b, const char *key, const struct cgroup_file places[2], const char *value,
                     struct error *err)
{
    const struct cgroup_file *place = &places[b->groups->v2];
    if (value == NULL && b->skips_defaults) {
        return STATUS_OK;
    }
    if (!place->file || !has_file(b, place->file))
        return value ? error_set(err, STATUS_FAILED_PRECONDITION,
                                 "Cannot apply %s: the cgroups of this host have no \"%s\"", key,
                                 place->file ? place->file : places[!b->groups->v2].file)
                     : STATUS_OK;
    covey_assert(b->count < GROUP_VALUES_MAX);
    b->out[b->count++] = (struct group_value){place->file, value ? value : place->usual, !value};
    return STATUS_OK;
}

static char *format_number(const struct limits_builder *b, int64_t value)
{
    return arena_printf(b->arena, "%lld", (long long)value);
}

static int invalid_value(const char *key, const char *value, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for %s: %.200s", key, value);
}

/* cgroup v1 limits the sum of memory and swap, which must never be below the memory limit. The sum's limit is
 * therefore lifted first and set last. It is left unset if raw.lxc sets the memory limit, which may be higher. */
static int add_memory_v1(struct limits_builder *b, const char *hard, const char *soft, int64_t swap_bytes,
                         struct error *err)
{
    static const struct cgroup_file hard_limit[2] = {{"memory.limit_in_bytes", "-1"}},
                                    soft_limit[2] = {{"memory.soft_limit_in_bytes", "-1"}},
                                    with_swap[2] = {{"memory.memsw.limit_in_bytes", "-1"}};
    const char *raw = config__get(b->spec, "raw.lxc");
    if (add_value(b, "limits.memory", with_swap, NULL, err) || add_value(b, "limits.memory", hard_limit, hard, err) ||
        add_value(b, "limits.memory", soft_limit, soft, err))
        return err->code;
    if (swap_bytes > 0) {
        int64_t sum = 0;
        if (!hard || parse_i64(hard, 0, INT64_MAX - swap_bytes, &sum) != 0)
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Cannot apply limits.memory.swap: with cgroup v1, a size needs a hard limits.memory");
        return add_value(b, "limits.memory.swap", with_swap, format_number(b, sum + swap_bytes), err);
    }
    if (!hard || !has_file(b, with_swap->file) || (raw && strstr(raw, hard_limit->file)))
        return STATUS_OK;
    return add_value(b, "limits.memory", with_swap, hard, err);
}

/* memory.max does not count swap, so a hard limit also turns swap off, unless swap has a size. A soft limit is
 * memory.low. memory.high, which throttles even on an idle host, is only reset: earlier versions set it on containers
 * that may still be running. */
static int add_memory_v2(struct limits_builder *b, const char *hard, const char *soft, struct swap_limit limit,
                         struct error *err)
{
    static const struct cgroup_file hard_limit[2] = {[1] = {"memory.max", "max"}},
                                    soft_limit[2] = {[1] = {"memory.low", "0"}},
                                    throttle[2] = {[1] = {"memory.high", "max"}},
                                    swap[2] = {[1] = {"memory.swap.max", "max"}};
    if (add_value(b, "limits.memory", hard_limit, hard, err) || add_value(b, "limits.memory", soft_limit, soft, err) ||
        add_value(b, "limits.memory", throttle, NULL, err))
        return err->code;
    if (limit.bytes > 0)
        return add_value(b, "limits.memory.swap", swap, format_number(b, limit.bytes), err);
    bool no_swap = (hard && has_file(b, swap[1].file)) || (!limit.allowed && access("/proc/swaps", F_OK) == 0);
    return add_value(b, "limits.memory.swap", swap, no_swap ? "0" : NULL, err);
}

static int add_memory(struct limits_builder *b, struct error *err)
{
    static const struct cgroup_file swappiness[2] = {{"memory.swappiness", "60"}};
    const char *limit = config__get(b->spec, "limits.memory"), *may_swap = config__get(b->spec, "limits.memory.swap");
    const char *priority = config__get(b->spec, "limits.memory.swap.priority"), *value = NULL, *swappiness_value = NULL;
    struct sysinfo info;
    int64_t bytes, level = key_integer(&instance_keys, "limits.memory.swap.priority", NULL);
    struct swap_limit swap;
    bool is_soft = str_eq(config__get(b->spec, "limits.memory.enforce"), "soft");
    if (limit && (sysinfo(&info) || memory_limit_parse(limit, (int64_t)info.totalram * info.mem_unit, &bytes)))
        return invalid_value("limits.memory", limit, err);
    if (swap_limit_parse(may_swap, &swap))
        return invalid_value("limits.memory.swap", may_swap, err);
    if (priority && parse_i64(priority, 0, PRIORITY_MAX, &level))
        return invalid_value("limits.memory.swap.priority", priority, err);
    value = limit ? format_number(b, bytes) : NULL;
    const char *hard = is_soft ? NULL : value, *soft = is_soft ? value : NULL;
    if (b->groups->v2) /* cgroup v2 has no swappiness, so the priority has no effect there, as in LXD */
        return add_memory_v2(b, hard, soft, swap, err);
    if (!swap.allowed)
        swappiness_value = "0";
    else if (level != PRIORITY_MAX) /* a lower priority swaps the memory out sooner */
        swappiness_value = format_number(b, SWAPPINESS_DEFAULT + PRIORITY_MAX - level);
    if (add_memory_v1(b, hard, soft, swap.bytes, err))
        return err->code;
    return add_value(b, swap.allowed ? "limits.memory.swap.priority" : "limits.memory.swap", swappiness,
                     swappiness_value, err);
}

/* Lists `count` of the CPUs in `set`. A hash of the container's name selects the first one. */
static char *pick_cpus(const struct limits_builder *b, const cpu_set_t *set, int64_t count)
{
    struct buf text = {0};
    unsigned start = 0;
    for (const char *c = b->spec->name; *c; c++)
        start = start * 31 + (unsigned char)*c;
    int total = CPU_COUNT(set), first = (int)(start % (unsigned)total);
    for (int cpu = 0, nth = 0; cpu < CPU_SETSIZE && nth < total; cpu++) {
        if (!CPU_ISSET(cpu, set))
            continue;
        int position = (nth++ - first + total) % total;
        if (position < count)
            buf_printf(&text, "%s%d", text.len ? "," : "", cpu);
    }
    char *list = arena_strdup(b->arena, text.data);
    buf_free(&text);
    return list;
}

/* Returns the first CPU of a validated list such as "0-3,5" that the host lacks, or -1. */
static long missing_cpu(const char *list, const char *online)
{
    for (char *end; *list; list = *end ? end + 1 : end) {
        long first = strtol(list, &end, 10), last = *end == '-' ? strtol(end + 1, &end, 10) : first;
        for (long cpu = first; cpu <= last; cpu++)
            if (cpu >= CPU_SETSIZE || !sysfs_listed(online, cpu))
                return cpu;
    }
    return -1;
}

static int add_cpus(struct limits_builder *b, struct error *err)
{
    const char *limit = config__get(b->spec, "limits.cpu"), *list = limit;
    cpu_set_t set;
    int64_t count = 0;
    if (sched_getaffinity(0, sizeof(set), &set) < 0)
        return error_set(err, STATUS_INTERNAL, "Failed to list the host's CPUs");
    if (limit && cpu_limit_parse(limit, &count, err))
        return err->code;
    /* This includes the isolated CPUs, which the daemon may not use. */
    char *online = limit && count == 0 ? sysfs_text("", "/sys/devices/system/cpu/online") : NULL;
    const long missing = online != NULL ? missing_cpu(limit, online) : -1;
    free(online);
    if (missing >= 0)
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot apply limits.cpu: this host has no CPU %ld", missing);
    if (count > 0)
        list = count < CPU_COUNT(&set) ? pick_cpus(b, &set, count) : NULL;
    const char *all = pick_cpus(b, &set, CPU_COUNT(&set));
    const struct cgroup_file places[] = {{"cpuset.cpus", all}, {"cpuset.cpus", all}};
    return add_value(b, "limits.cpu", places, list, err);
}

/* Applies an allowance of "50%" (a soft share) or "25ms/100ms" (a hard limit), and the priority, which only breaks ties
 * between equal shares. */
static int add_cpu_time(struct limits_builder *b, struct error *err)
{
    static const struct cgroup_file quota[] = {{"cpu.cfs_quota_us", "-1"}, {"cpu.max", "max 100000"}},
                                    period[] = {{"cpu.cfs_period_us", "100000"}, {NULL, NULL}},
                                    weight[] = {{"cpu.shares", "1024"}, {"cpu.weight", "100"}};
    const char *text = config__get(b->spec, "limits.cpu.allowance"),
               *priority = config__get(b->spec, "limits.cpu.priority"), *run = NULL, *of = NULL;
    struct cpu_allowance allowance = {0};
    int64_t level = key_integer(&instance_keys, "limits.cpu.priority", NULL);
    const int64_t usual = b->groups->v2 ? CPU_WEIGHT_DEFAULT : CPU_SHARES_DEFAULT;
    if (text && cpu_allowance_parse(text, &allowance))
        return invalid_value("limits.cpu.allowance", text, err);
    if (priority && parse_i64(priority, 0, PRIORITY_MAX, &level))
        return invalid_value("limits.cpu.priority", priority, err);
    if (allowance.run_ms) {
        run = format_number(b, allowance.run_ms * 1000);
        of = format_number(b, allowance.of_ms * 1000);
    }
    if (b->groups->v2 && run)
        run = arena_printf(b->arena, "%s %s", run, of);
    int64_t share = usual * (allowance.percent ? allowance.percent : 100) / 100 - (PRIORITY_MAX - level);
    const char *share_text = share == usual ? NULL : format_number(b, share < CPU_WEIGHT_MIN ? CPU_WEIGHT_MIN : share);
    if ((!b->groups->v2 && add_value(b, "limits.cpu.allowance", period, of, err)) ||
        add_value(b, "limits.cpu.allowance", quota, run, err))
        return err->code;
    return add_value(b, text ? "limits.cpu.allowance" : "limits.cpu.priority", weight, share_text, err);
}

static int add_disk_priority(struct limits_builder *b, struct error *err)
{
    static const struct cgroup_file places[] = {{"blkio.weight", "500"}, {"io.weight", "100"}};
    const char *priority = config__get(b->spec, "limits.disk.priority");
    int64_t level = 0;
    if (priority && parse_i64(priority, 0, PRIORITY_MAX, &level))
        return invalid_value("limits.disk.priority", priority, err);
    return add_value(b, "limits.disk.priority", places,
                     priority ? format_number(b, level ? level * DISK_WEIGHT_STEP : DISK_WEIGHT_MIN) : NULL, err);
}

static int add_hugepages(struct limits_builder *b, struct error *err)
{
    static const struct {
        const char *key;
        struct cgroup_file places[2];
    } sizes[] = {
        {"limits.hugepages.64KB", {{"hugetlb.64KB.limit_in_bytes", "-1"}, {"hugetlb.64KB.max", "max"}}},
        {"limits.hugepages.1MB", {{"hugetlb.1MB.limit_in_bytes", "-1"}, {"hugetlb.1MB.max", "max"}}},
        {"limits.hugepages.2MB", {{"hugetlb.2MB.limit_in_bytes", "-1"}, {"hugetlb.2MB.max", "max"}}},
        {"limits.hugepages.1GB", {{"hugetlb.1GB.limit_in_bytes", "-1"}, {"hugetlb.1GB.max", "max"}}},
    };
    for (size_t i = 0; i < countof(sizes); i++) {
        const char *limit = config__get(b->spec, sizes[i].key);
        int64_t bytes;
        if (limit && size_parse(limit, &bytes))
            return invalid_value(sizes[i].key, limit, err);
        if (add_value(b, sizes[i].key, sizes[i].places, limit ? format_number(b, bytes) : NULL, err))
            return err->code;
    }
    return STATUS_OK;
}

static int add_limits(struct limits_builder *b, struct error *err)
{
    static const struct cgroup_file processes[] = {{"pids.max", "max"}, {"pids.max", "max"}};
    const char *process_limit = config__get(b->spec, "limits.processes");
    if (add_value(b, "limits.processes", processes, str_eq(process_limit, "-1") ? NULL : process_limit, err) ||
        add_memory(b, err) || add_cpus(b, err) || add_cpu_time(b, err) || add_disk_priority(b, err) ||
        add_hugepages(b, err))
        return err->code;
    return STATUS_OK;
}

int group_limits(const struct host_groups *groups, const InstanceSpec *spec, struct arena *arena,
                 struct group_value out[GROUP_VALUES_MAX], size_t *count, struct error *err)
{
    struct limits_builder b = {.groups = groups, .spec = spec, .arena = arena, .out = out};
    const int status = add_limits(&b, err);
    *count = status == STATUS_OK ? b.count : 0;
    return status;
}

int group_limits_check(const struct host_groups *groups, const InstanceSpec *spec, struct arena *arena,
                       struct error *err)
{
    struct group_value unused[GROUP_VALUES_MAX];
    struct limits_builder b = {.groups = groups, .spec = spec, .arena = arena, .out = unused, .skips_defaults = true};
    return add_limits(&b, err);
}
