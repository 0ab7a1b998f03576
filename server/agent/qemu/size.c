/* The CPUs and memory of a machine. While it runs, CPUs are plugged and unplugged, memory grows by plugged modules, and
 * the balloon takes back what exceeds the limit. QEMU is asked for the current size, so each change can be repeated. */
#include "machine.h"
#include "proto/core/cleanup.h"
#include "proto/core/proc.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/step.h"
#include "server/agent/system/sysfs.h"
#include "server/helpers/machine/description.h"
#include "server/model/device_rules.h"
#include "server/model/instances/instance_type.h"
#include "server/model/instances/key_rules.h"
#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysinfo.h>

enum {
    MIB = 1 << 20,
    CPUS_MAX = 255, /* more would need an IOMMU in the guest */
    SPARE_CPUS_MIN = 4,
    SPARE_CPUS_MAX = 64,         /* a machine can grow to the host's CPUs, within these bounds */
    MEMORY_BYTES_MIN = 64 * MIB, /* the firmware does not start with less */
    HUGE_PAGE_BYTES = 2 * MIB,
    MODULE_STEP_BYTES = 128 * MIB, /* Linux adds memory in blocks of this size */
    MEMORY_SLOTS = 16,
    /* The addresses that QEMU reserves besides the memory: all below 4 GiB, 32 GiB for PCI, and the alignment of each
     * slot and of the last two regions. */
    RESERVED_ADDRESS_GIB = 4 + 32 + MEMORY_SLOTS + 2,
    GIB_BITS = 30,
    GUEST_MS_MAX = 20 * 1000, /* for the guest to give up a CPU, or any further memory */
    GUEST_POLL_MS = 100,
};

static int64_t number(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static int64_t host_memory(void)
{
    struct sysinfo info;
    return sysinfo(&info) == 0 ? (int64_t)info.totalram * info.mem_unit : 0;
}

/* ---- from the configuration ---- */

/* `list` is valid, such as "0-3,5". It may name CPUs that the daemon itself does not use, such as isolated ones. */
static int add_pinned(const char *list, json_t *pinned, struct error *err)
{
    AUTO(free_memory) char *online = sysfs_text("", "/sys/devices/system/cpu/online");
    cpu_set_t seen;
    CPU_ZERO(&seen);
    if (*online == '\0') {
        return error_set(err, STATUS_INTERNAL, "Failed to list the host's CPUs");
    }
    for (char *end = NULL; *list != '\0'; list = *end != '\0' ? end + 1 : end) {
        const long first = strtol(list, &end, 10), last = *end == '-' ? strtol(end + 1, &end, 10) : first;
        for (long cpu = first; cpu <= last; cpu++) {
            if (cpu >= CPU_SETSIZE || !sysfs_listed(online, cpu)) {
                return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot apply limits.cpu: this host has no CPU %ld",
                                 cpu);
            }
            if (!CPU_ISSET((size_t)cpu, &seen)) {
                json_array_append_new(pinned, json_integer(cpu));
            }
            CPU_SET((size_t)cpu, &seen);
        }
    }
    return STATUS_OK;
}

static int describe_cpus(const InstanceSpec *spec, json_t *limits, struct error *err)
{
    const char *text = config__get(spec, "limits.cpu");
    json_t *pinned = json_array();
    json_object_set_new(limits, "pinned", pinned);
    int64_t count = MACHINE_DEFAULT_CPUS;
    if (text != NULL && (cpu_limit_parse(text, &count, err) != STATUS_OK ||
                         (count == 0 && add_pinned(text, pinned, err) != STATUS_OK))) {
        return (int)err->code;
    }
    count = count > 0 ? count : (int64_t)json_array_size(pinned);
    if (count < 1 || count > CPUS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid limits.cpu: a virtual machine has 1 to %d CPUs",
                         CPUS_MAX);
    }
    json_object_set_new(limits, "cpus", json_integer(count));
    return STATUS_OK;
}

int64_t machine__count_cpus(const InstanceSpec *spec)
{
    json_t *limits = json_object();
    const int64_t count = describe_cpus(spec, limits, ERROR_IGNORED) == STATUS_OK ? number(limits, "cpus") : 1;
    json_decref(limits);
    return count;
}

static int describe_memory(const InstanceSpec *spec, json_t *limits, struct error *err)
{
    const char *text = config__get(spec, "limits.memory");
    const bool hugepages = config__bool(spec, "limits.memory.hugepages");
    int64_t bytes = MACHINE_DEFAULT_MEMORY_BYTES;
    if (text != NULL && (memory_limit_parse(text, host_memory(), &bytes) != 0 || bytes < MEMORY_BYTES_MIN)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid limits.memory: a virtual machine needs at least %d MiB",
                         MEMORY_BYTES_MIN / MIB);
    }
    if (bytes > host_memory()) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot apply limits.memory: this host has only %lld MiB",
                         (long long)(host_memory() / MIB));
    }
    json_object_set_new(limits, "memory", json_integer(bytes - bytes % (hugepages ? HUGE_PAGE_BYTES : MIB)));
    json_object_set_new(limits, "hugepages", json_boolean(hugepages));
    return STATUS_OK;
}

json_t *machine__describe_limits(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    json_t *limits = json_object();
    if (describe_cpus(spec, limits, err) != STATUS_OK || describe_memory(spec, limits, err) != STATUS_OK) {
        json_decref(limits);
        return NULL;
    }
    return limits;
}

json_t *machine__merge_limits(const json_t *present, const json_t *wanted, enum limit_group group)
{
    static const char *const fields[LIMIT_GROUPS][2] = {
        [LIMITS_MEMORY] = {"memory", "hugepages"}, [LIMITS_CPUS] = {"cpus", "pinned"}};
    json_t *merged = json_copy((json_t *)(present != NULL ? present : wanted));
    for (size_t i = 0; i < 2 && fields[group][i] != NULL; i++) {
        json_object_set(merged, fields[group][i], json_object_get(wanted, fields[group][i]));
    }
    return merged;
}

static int64_t round_up(int64_t value, int64_t step)
{
    return (value + step - 1) / step * step;
}

json_t *machine__size_bounds(const json_t *limits, long address_bits)
{
    int64_t cpus = get_nprocs();
    cpus = cpus < SPARE_CPUS_MIN ? SPARE_CPUS_MIN : cpus;
    cpus = cpus > SPARE_CPUS_MAX ? SPARE_CPUS_MAX : cpus;
    cpus = cpus < number(limits, "cpus") ? number(limits, "cpus") : cpus;
    /* QEMU refuses to start if the memory that could be added has no addresses. */
    const int64_t addressable = ((int64_t)1 << address_bits) - ((int64_t)RESERVED_ADDRESS_GIB << GIB_BITS);
    const int64_t available = round_up(host_memory(), MODULE_STEP_BYTES) + MODULE_STEP_BYTES;
    const int64_t memory = available < addressable ? available : addressable;
    const bool can_grow = memory >= number(limits, "memory") + MODULE_STEP_BYTES;
    return json_pack("{s:I, s:I, s:i}", "max_cpus", (json_int_t)cpus, "max_memory",
                     (json_int_t)(can_grow ? memory : number(limits, "memory")), "memory_slots",
                     can_grow ? MEMORY_SLOTS : 0);
}

/* ---- a running machine ---- */

struct machine {
    const struct host *host;
    const char *key;
    const json_t *status; /* from machine__status() */
    bool dry_run;         /* QEMU is only queried */
};

static bool has_fact(const struct machine *machine, const char *name)
{
    return json_is_true(json_object_get(json_object_get(machine->status, "machine"), name));
}

/* A dry run may meet the pause of a move or a copy, which ends before the change is made. */
static bool is_paused(const struct machine *machine)
{
    return !machine->dry_run && str_eq(json_string_value(json_object_get(machine->status, "state")), "paused");
}

static int run(const struct machine *machine, const char *command, json_t *arguments, json_t **result,
               struct error *err)
{
    return qemu__qmp(machine->host, machine->key, command, arguments, -1, result, err);
}

static int count_cpus(const struct machine *machine, int64_t *count, struct error *err)
{
    json_t *cpus = NULL;
    const int status = run(machine, "query-cpus-fast", NULL, &cpus, err);
    *count = (int64_t)json_array_size(cpus);
    json_decref(cpus);
    return status;
}

/* QEMU lists the slots from the last to the first. */
static int plug_cpus(const struct machine *machine, int64_t missing, struct error *err)
{
    json_t *slots = NULL;
    int status = run(machine, "query-hotpluggable-cpus", NULL, &slots, err);
    if (status == STATUS_OK) {
        int64_t empty = 0;
        for (size_t i = 0; i < json_array_size(slots); i++) {
            empty += json_object_get(json_array_get(slots, i), "qom-path") == NULL;
        }
        if (missing > empty) {
            status = error_set(err, STATUS_FAILED_PRECONDITION,
                               "Until its next start, the virtual machine can have at most %zu CPUs",
                               json_array_size(slots));
        }
    }
    for (size_t i = json_array_size(slots); i > 0 && missing > 0 && status == STATUS_OK && !machine->dry_run; i--) {
        const json_t *slot = json_array_get(slots, i - 1);
        if (json_object_get(slot, "qom-path") == NULL) {
            json_t *device = json_copy(json_object_get(slot, "props"));
            json_object_set(device, "driver", json_object_get(slot, "type"));
            json_object_set_new(device, "id", json_sprintf("cpu%zu", json_array_size(slots) - i));
            status = run(machine, "device_add", device, NULL, err);
            missing--;
        }
    }
    json_decref(slots);
    return status;
}

static int unplug_last_cpu(const struct machine *machine, int64_t count, struct error *err)
{
    json_t *slots = NULL, *path = NULL;
    int status = run(machine, "query-hotpluggable-cpus", NULL, &slots, err);
    for (size_t i = 0; i < json_array_size(slots) && path == NULL; i++) {
        path = json_object_get(json_array_get(slots, i), "qom-path");
    }
    if (status == STATUS_OK) {
        status = run(machine, "device_del", json_pack("{s:O*}", "id", path), NULL, err);
    }
    json_decref(slots);
    const int64_t until = time_mono_ms() + (int64_t)GUEST_MS_MAX * host_patience;
    for (int64_t now = count; status == STATUS_OK && now >= count;) {
        if (time_mono_ms() > until || machine->host->stopping) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The guest did not give up a CPU");
        }
        poll(NULL, 0, GUEST_POLL_MS);
        status = count_cpus(machine, &now, err);
    }
    return status;
}

static int set_cpu_count(const struct machine *machine, int64_t wanted, struct error *err)
{
    int64_t count = 0;
    if (count_cpus(machine, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The firmware sets up a new CPU in System Management Mode, and never returns from that under emulation. */
    if (wanted > count && has_fact(machine, "emulated") && has_fact(machine, "smm")) {
        return error_because(
            err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
            "CPUs cannot be added to a virtual machine that is running with Secure Boot under emulation");
    }
    if (wanted > count) {
        return plug_cpus(machine, wanted - count, err);
    }
    /* QEMU's emulator never reuses the resources of a removed CPU, and aborts when they run out. */
    if (wanted < count && (has_fact(machine, "emulated") || is_paused(machine))) {
        return error_because(err, has_fact(machine, "emulated") ? CAUSE_RUNNING : CAUSE_NOT_RUNNING,
                             STATUS_FAILED_PRECONDITION, "CPUs cannot be removed from a virtual machine that is %s",
                             is_paused(machine) ? "frozen" : "running under emulation");
    }
    for (; count > wanted && !machine->dry_run; count--) {
        if (unplug_last_cpu(machine, count, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Returns an object that maps the IDs of QEMU's threads in its own PID namespace to those on the host. */
static json_t *list_threads(int64_t pid)
{
    json_t *threads = json_object();
    char *path = xasprintf("/proc/%lld/task", (long long)pid);
    DIR *all = opendir(path);
    for (const struct dirent *entry; all != NULL && (entry = readdir(all)) != NULL;) {
        char *name = xasprintf("task/%s/status", entry->d_name), *status = proc_read(pid, name);
        char *ids = status != NULL && entry->d_name[0] != '.' ? (char *)proc_status_field(status, "NSpid") : NULL;
        const char *line = ids != NULL && *ids != '\0' ? strsep(&ids, "\n") : "", *last = strrchr(line, '\t');
        if (last != NULL) {
            json_object_set_new(threads, last + 1, json_integer(strtol(entry->d_name, NULL, 10)));
        }
        free(status);
        free(name);
    }
    if (all != NULL) {
        closedir(all);
    }
    free(path);
    return threads;
}

/* Gives each virtual CPU its CPU of the host or, without a list, those of QEMU's main thread. */
static int pin_cpus(const struct machine *machine, const json_t *pinned, struct error *err)
{
    const int64_t pid = number(machine->status, "pid");
    json_t *cpus = NULL, *threads = list_threads(pid);
    int status = run(machine, "query-cpus-fast", NULL, &cpus, err);
    for (size_t i = 0; i < json_array_size(cpus) && status == STATUS_OK; i++) {
        char id[32];
        snprintf(id, sizeof id, "%lld", (long long)number(json_array_get(cpus, i), "thread-id"));
        cpu_set_t set;
        CPU_ZERO(&set);
        if (i < json_array_size(pinned)) {
            CPU_SET((size_t)json_integer_value(json_array_get(pinned, i)), &set);
        } else {
            sched_getaffinity((pid_t)pid, sizeof set, &set); /* an empty set fails below */
        }
        errno = ESRCH;
        if (number(threads, id) <= 0 || sched_setaffinity((pid_t)number(threads, id), sizeof set, &set) < 0) {
            status = error_errno(err, errno, "Failed to pin the virtual CPU %zu", i);
        }
    }
    json_decref(cpus);
    json_decref(threads);
    return status;
}

static int query_number(const struct machine *machine, const char *command, const char *field, int64_t *out,
                        struct error *err)
{
    json_t *result = NULL;
    const int status = run(machine, command, NULL, &result, err);
    *out = number(result, field);
    json_decref(result);
    return status;
}

/* The same kind as the board's memory. */
static json_t *describe_back_end(const struct machine *machine)
{
    if (has_fact(machine, "hugepages")) {
        return json_pack("{s:s, s:b, s:b, s:i}", "qom-type", "memory-backend-memfd", "hugetlb", true, "prealloc", true,
                         "prealloc-threads", MACHINE_PREALLOC_THREADS);
    }
    return json_pack("{s:s, s:s, s:i}", "qom-type", "memory-backend-file", "mem-path", DESCRIPTION_MEMORY_PATH, "align",
                     DESCRIPTION_MEMORY_ALIGN_BYTES);
}

/* Takes `module`, which has any further properties of the device. A saved state names the memory by `index`. */
static int plug_module(const struct machine *machine, size_t index, int64_t bytes, json_t *module, struct error *err)
{
    char id[32];
    snprintf(id, sizeof id, "module%zu", index);
    run(machine, "object-del", json_pack("{s:s}", "id", id), NULL, ERROR_IGNORED); /* left by a failed attempt */
    json_t *memory = describe_back_end(machine);
    json_object_update_new(memory, json_pack("{s:s, s:I, s:b}", "id", id, "size", (json_int_t)bytes, "share", true));
    if (qemu__qmp_with_memory(machine->host, machine->key, "object-add", memory, bytes, NULL, err) != STATUS_OK) {
        json_decref(module);
        return (int)err->code;
    }
    json_object_update_new(module, json_pack("{s:s, s:s+, s:s}", "driver", "pc-dimm", "id", "dev-", id, "memdev", id));
    return qemu__qmp_with_memory(machine->host, machine->key, "device_add", module, bytes, NULL, err);
}

static int plug_memory(const struct machine *machine, int64_t wanted, struct error *err)
{
    json_t *summary = NULL, *modules = NULL;
    if (run(machine, "query-memory-size-summary", NULL, &summary, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t present = number(summary, "base-memory") + number(summary, "plugged-memory");
    const int64_t missing = wanted - present, bound = number(json_object_get(machine->status, "machine"), "max_memory");
    json_decref(summary);
    if (missing <= 0) {
        return STATUS_OK;
    }
    if (present + round_up(missing, MODULE_STEP_BYTES) > bound) {
        const int64_t spare = bound > present ? (bound - present) / MODULE_STEP_BYTES * MODULE_STEP_BYTES : 0;
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Until its next start, the virtual machine can have at most %lld MiB of memory",
                         (long long)((present + spare) / MIB));
    }
    if (run(machine, "query-memory-devices", NULL, &modules, err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t count = json_array_size(modules);
    json_decref(modules);
    if (count >= MEMORY_SLOTS) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The memory has grown %d times: restart the virtual machine to add more", MEMORY_SLOTS);
    }
    return machine->dry_run ? STATUS_OK
                            : plug_module(machine, count, round_up(missing, MODULE_STEP_BYTES), json_object(), err);
}

static int set_balloon(const struct machine *machine, int64_t bytes, struct error *err)
{
    return run(machine, "balloon", json_pack("{s:I}", "value", (json_int_t)bytes), NULL, err);
}

/* Waits as long as the guest makes progress. */
static int await_shrinking(const struct machine *machine, int64_t from, int64_t wanted, struct error *err)
{
    int64_t until = time_mono_ms() + (int64_t)GUEST_MS_MAX * host_patience;
    for (int64_t lowest = from, now = from; now > wanted;) {
        if (time_mono_ms() > until || machine->host->stopping) {
            return error_set(
                err, STATUS_FAILED_PRECONDITION,
                "The guest did not go below %lld MiB of memory: it needs the rest, or has no balloon driver",
                (long long)(lowest / MIB));
        }
        poll(NULL, 0, GUEST_POLL_MS);
        if (query_number(machine, "query-balloon", "actual", &now, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (now <= lowest - MIB) {
            lowest = now;
            until = time_mono_ms() + (int64_t)GUEST_MS_MAX * host_patience;
        }
    }
    return STATUS_OK;
}

static int set_memory(const struct machine *machine, int64_t from, int64_t wanted, struct error *err)
{
    if (wanted < from && (has_fact(machine, "hugepages") || is_paused(machine))) {
        return error_because(err, has_fact(machine, "hugepages") ? CAUSE_RUNNING : CAUSE_NOT_RUNNING,
                             STATUS_FAILED_PRECONDITION, "Memory cannot be removed from a virtual machine that %s",
                             is_paused(machine) ? "is frozen" : "runs on huge pages");
    }
    if (machine->dry_run) {
        return plug_memory(machine, wanted, err);
    }
    if (plug_memory(machine, wanted, err) != STATUS_OK || set_balloon(machine, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    return await_shrinking(machine, from, wanted, err);
}

static void undo_resize(const struct machine *machine, const json_t *before, const json_t *limits)
{
    if (number(before, "memory") != number(limits, "memory")) {
        set_balloon(machine, number(before, "memory"), ERROR_IGNORED);
    }
    set_cpu_count(machine, number(before, "cpus"), ERROR_IGNORED);
    pin_cpus(machine, json_object_get(before, "pinned"), ERROR_IGNORED);
}

/* `before` is the last limits that were applied completely. */
static int resize(const struct machine *machine, const json_t *before, const json_t *limits, struct error *err)
{
    const int64_t from = number(before, "memory"), to = number(limits, "memory");
    if ((from != to && set_memory(machine, from, to, err) != STATUS_OK) ||
        set_cpu_count(machine, number(limits, "cpus"), err) != STATUS_OK ||
        (!machine->dry_run && pin_cpus(machine, json_object_get(limits, "pinned"), err) != STATUS_OK)) {
        if (!machine->dry_run) {
            undo_resize(machine, before, limits);
        }
        return (int)err->code;
    }
    return STATUS_OK;
}

static int change_limits(struct host *host, const char *key, json_t *values, bool dry_run, struct error *err)
{
    json_t *status = NULL;
    if (machine__status(host, key, &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *path = runtime_file(host, key, RUNTIME_LIMITS_FILE);
    json_t *before = json_load_file(path, 0, NULL);
    const int result = before != NULL ? resize(&(struct machine){host, key, status, dry_run}, before, values, err)
                                      : error_set(err, STATUS_INTERNAL, "Failed to read %s", path);
    json_decref(before);
    json_decref(status);
    free(path);
    return result;
}

int machine__check_limits(struct host *host, const char *key, json_t *values, struct error *err)
{
    struct error why = ERROR_INIT;
    if (change_limits(host, key, values, true, &why) != STATUS_FAILED_PRECONDITION ||
        (why.cause != CAUSE_NONE && why.cause != CAUSE_RUNNING && why.cause != CAUSE_NOT_RUNNING)) {
        return STATUS_OK; /* without the busy mark, a machine that is starting or stopping may not answer */
    }
    *err = why;
    return (int)why.code;
}

int machine__set_limits(struct host *host, const char *key, json_t *values, struct error *err)
{
    return change_limits(host, key, values, false, err);
}

int machine__add_cpus(const struct host *host, const char *key, const json_t *limits, struct error *err)
{
    json_t *status = NULL, *cpus = NULL;
    int result = machine__status(host, key, &status, err);
    const struct machine machine = {host, key, status, false};
    if (result == STATUS_OK) { /* QEMU answers its first command when it has allocated its memory */
        result = qemu__qmp_with_memory(host, key, "query-cpus-fast", NULL,
                                       number(json_object_get(status, "machine"), "memory"), &cpus, err);
    }
    const int64_t count = (int64_t)json_array_size(cpus);
    json_decref(cpus);
    if (result == STATUS_OK && count < number(limits, "cpus")) { /* raw.qemu may have given it more */
        result = plug_cpus(&machine, number(limits, "cpus") - count, err);
    }
    if (result == STATUS_OK && json_array_size(json_object_get(limits, "pinned")) > 0) {
        result = pin_cpus(&machine, json_object_get(limits, "pinned"), err);
    }
    json_decref(status);
    return result;
}

int64_t machine__estimate_memory(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, RUNTIME_LIMITS_FILE);
    json_t *limits = json_load_file(path, 0, NULL);
    const int64_t bytes = number(limits, "memory");
    json_decref(limits);
    free(path);
    return bytes;
}

/* ---- the layout ---- */

int machine__describe_size(const struct host *host, const char *key, json_t *layout, struct error *err)
{
    const struct machine machine = {host, key, NULL, false};
    json_t *devices = NULL;
    int64_t cpus = 0;
    if (count_cpus(&machine, &cpus, err) != STATUS_OK ||
        run(&machine, "query-memory-devices", NULL, &devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *modules = json_array();
    for (size_t i = 0; i < json_array_size(devices); i++) {
        const json_t *data = json_object_get(json_array_get(devices, i), "data");
        const char *id = json_string_value(json_object_get(data, "id"));
        if (id != NULL && str_prefix(id, "dev-module")) { /* not from raw.qemu */
            json_array_append_new(modules, json_pack("{s:I, s:I, s:I}", "slot", (json_int_t)number(data, "slot"),
                                                     "addr", (json_int_t)number(data, "addr"), "size",
                                                     (json_int_t)number(data, "size")));
        }
    }
    json_decref(devices);
    json_object_set_new(layout, "cpus", json_integer(cpus));
    json_object_set_new(layout, "modules", modules);
    return STATUS_OK;
}

int machine__add_modules(const struct host *host, const char *key, const json_t *layout, struct error *err)
{
    const json_t *modules = json_object_get(layout, "modules");
    json_t *status = NULL;
    int result = machine__status(host, key, &status, err);
    for (size_t i = 0; i < json_array_size(modules) && result == STATUS_OK; i++) {
        const json_t *module = json_array_get(modules, i);
        json_t *place = json_pack("{s:I, s:I}", "slot", (json_int_t)number(module, "slot"), "addr",
                                  (json_int_t)number(module, "addr"));
        result = plug_module(&(struct machine){host, key, status, false}, (size_t)number(module, "slot"),
                             number(module, "size"), place, err);
    }
    json_decref(status);
    return result;
}
