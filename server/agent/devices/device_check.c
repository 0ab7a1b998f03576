/* See device_check.h. A container is marked as busy only if a look without that mark has found a fault. */
#include "device_check.h"

#include "device_parts.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/nftables.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"
#include <net/if.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static struct {
    pthread_mutex_t lock; /* held for a whole check */
    json_t *reported;     /* the faults of the last check, or NULL */
} checks = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct check {
    struct host *host;
    struct arena arena;
    json_t *faults; /* objects with "project", "name" and "device" */
};

struct container {
    struct part_owner owner;
    const char *project, *name;
    int64_t watched; /* its init, or the supervisor of a virtual machine */
};

/* ---- whether a part is in place ---- */

/* After an error, the attempt to restore the table reports the cause. */
static bool has_nat_rules(const json_t *part, struct arena *arena)
{
    const char *name = arena_printf(arena, "%.26s", part_text(part, "table")) + strlen("covey_");
    size_t rules = 0;
    return nft__count_rules((struct nft_table){"inet", name}, &rules, ERROR_IGNORED) == STATUS_OK && rules > 0;
}

/* False if there is no such interface. */
static bool is_down(const char *interface)
{
    char *flags = str_empty(interface) ? NULL : sysfs_text("/sys/class/net/", "%s/flags", interface);
    const bool down = flags != NULL && flags[0] != '\0' && (strtoul(flags, NULL, 16) & IFF_UP) == 0;
    free(flags);
    return down;
}

static bool has_host_end_down(const json_t *part)
{
    return parts__kind(part) == &nic_part && json_object_get(part, "disconnected") == NULL &&
           is_down(part_text(part, "host_name"));
}

/* A routed NIC can use other routes than its parent's, and a container has taken a physical parent along. */
static bool depends_on_parent(const json_t *nic)
{
    return str_eq(part_text(nic, "type"), "macvlan") || str_eq(part_text(nic, "type"), "ipvlan") ||
           (str_eq(part_text(nic, "type"), "physical") && taps__is_tap(nic));
}

static const char *find_nic_fault(const json_t *nic, struct arena *arena)
{
    const char *interface = part_text(nic, "host_name"), *parent = part_text(nic, "parent");
    if (depends_on_parent(nic) && is_down(parent)) {
        return arena_printf(arena, "its parent %s is down", parent);
    }
    if (str_empty(interface)) {
        return NULL;
    }
    if (!tool__interface(interface)) {
        return arena_printf(arena, "its interface %s on the host has been deleted", interface);
    }
    if (!str_eq(part_text(nic, "type"), "bridged")) {
        return NULL;
    }
    if (!tool__interface(parent)) {
        return arena_printf(arena, "the bridge %s has been deleted", parent);
    }
    /* The kernel does not list the ports of Open vSwitch's bridges, and those also forward while they are down. */
    if (access(arena_printf(arena, "/sys/class/net/%s/brif", parent), F_OK) != 0) {
        return NULL;
    }
    if (access(arena_printf(arena, "/sys/class/net/%s/brif/%s", parent, interface), F_OK) != 0) {
        return arena_printf(arena, "its interface %s is no longer a port of the bridge %s", interface, parent);
    }
    return is_down(parent) ? arena_printf(arena, "the bridge %s is down", parent) : NULL;
}

/* Returns how an attached part was lost, or NULL. */
static const char *find_fault(struct check *check, const struct part_owner *owner, const json_t *part)
{
    const struct part_kind *kind = parts__kind(part);
    if (kind != NULL && kind->find_fault != NULL) {
        return kind->find_fault(owner, part, &check->arena);
    }
    if (kind == &nat_part && !has_nat_rules(part, &check->arena)) {
        return "its nftables rules have been deleted";
    }
    return kind == &nic_part ? find_nic_fault(part, &check->arena) : NULL;
}

static bool is_alive(const struct container *container, struct arena *arena)
{
    return access(arena_printf(arena, "/proc/%lld/ns/net", (long long)container->watched), F_OK) == 0;
}

/* Whether the record describes the running init. Other code handles starts, reboots and exits. */
static bool is_current(const json_t *record, const struct container *container, struct arena *arena)
{
    return record != NULL && json_object_get(record, "starting") == NULL &&
           json_integer_value(json_object_get(record, "pid")) == container->owner.pid && is_alive(container, arena);
}

static bool looks_faulty(struct check *check, const struct container *container)
{
    const struct part_owner *owner = &container->owner;
    json_t *record = device_record__read(check->host, owner->key);
    if (record == NULL) {
        return device_record__exists(check->host, owner->key);
    }
    const json_t *now = json_object_get(record, "now");
    bool faulty =
        json_array_size(json_object_get(record, "missing")) > 0 || json_object_get(record, "rescan_error") != NULL;
    for (size_t i = 0; i < json_array_size(now) && !faulty; i++) {
        const json_t *part = json_array_get(now, i);
        faulty = has_host_end_down(part) || find_fault(check, owner, part) != NULL;
    }
    faulty = faulty && is_current(record, container, &check->arena);
    json_decref(record);
    return faulty;
}

/* ---- conditions ---- */

static struct condition condition_of(const json_t *fault)
{
    return (struct condition){.kind = WARNING_DEVICE,
                              .object = CONDITION_INSTANCE,
                              .project = part_text(fault, "project"),
                              .name = part_text(fault, "name"),
                              .part = part_text(fault, "device")};
}

static void report(struct check *check, const struct container *container, const char *device, const char *cause)
{
    json_t *fault =
        json_pack("{s:s, s:s, s:s}", "project", container->project, "name", container->name, "device", device);
    /* The parts of a container whose init has just exited are expected to be gone. */
    if (!parts__have(check->faults, fault) && is_alive(container, &check->arena)) {
        struct condition condition = condition_of(fault);
        condition.cause = cause;
        condition_set(&condition);
        json_array_append(check->faults, fault);
    }
    json_decref(fault);
}

static void keep_reported(struct check *check, const struct container *container)
{
    for (size_t i = 0; i < json_array_size(checks.reported); i++) {
        json_t *fault = json_array_get(checks.reported, i);
        if (str_eq(part_text(fault, "name"), container->name) &&
            str_eq(part_text(fault, "project"), container->project)) {
            json_array_append(check->faults, fault);
        }
    }
}

static void clear_repaired(const json_t *faults)
{
    for (size_t i = 0; i < json_array_size(checks.reported); i++) {
        const json_t *fault = json_array_get(checks.reported, i);
        if (!parts__have(faults, fault)) {
            const struct condition condition = condition_of(fault);
            condition_clear(&condition);
        }
    }
}

/* ---- repairs; the container is marked as busy ---- */

/* The interface has lost its routes and IPv6 addresses too. It is set down again if they cannot be restored, so that
 * the next check repeats the attempt. */
static void raise_host_end(struct check *check, const struct container *container, const json_t *nic)
{
    const char *device = part_text(nic, "device"), *interface = part_text(nic, "host_name");
    struct error err = ERROR_INIT;
    bool done = false;
    if (TOOL(&err, "ip", "link", "set", "dev", interface, "up") == STATUS_OK &&
        nic_part.change(&container->owner, nic, nic, &done, &err) == STATUS_OK) {
        log_warn("host.devices", "instance=%s device=%s text=\"%s was down\"", container->owner.key, device, interface);
        return;
    }
    TOOL(ERROR_IGNORED, "ip", "link", "set", "dev", interface, "down");
    report(check, container, device,
           arena_printf(&check->arena, "Device %s is lost: its interface %s on the host is down: %s", device, interface,
                        err.text));
}

static void repair_lost(struct check *check, const struct container *container, const json_t *part)
{
    const struct part_kind *kind = parts__kind(part);
    const char *device = part_text(part, "device"), *fault = find_fault(check, &container->owner, part);
    struct error err = ERROR_INIT;
    if (fault == NULL) {
        return;
    }
    if (kind->by_start) { /* the guest would have to set it up again */
        report(check, container, device, arena_printf(&check->arena, "Device %s is lost: %s", device, fault));
        return;
    }
    kind->ended(&container->owner, part);
    if (kind->attach(&container->owner, part, &err) == STATUS_OK) {
        log_warn("host.devices", "instance=%s device=%s text=\"attached again: %s\"", container->owner.key, device,
                 fault);
    } else {
        report(check, container, device,
               arena_printf(&check->arena, "Device %s is lost: %s, and it cannot be attached again: %s", device, fault,
                            err.text));
    }
}

/* Returns whether the record has changed. */
static bool attach_missing(struct check *check, const struct container *container, json_t *record)
{
    json_t *missing = json_object_get(record, "missing"), *now = json_object_get(record, "now");
    const size_t count = json_array_size(missing);
    for (size_t i = 0; i < json_array_size(missing);) {
        json_t *part = json_array_get(missing, i), *wanted = json_copy(now);
        struct error err = ERROR_INIT;
        json_array_append(wanted, part);
        if (unsettled_move__admit_change(check->host, container->owner.key, &err) == STATUS_OK &&
            parts__go_to(&container->owner, json_object_get(record, "started"), now, wanted, &err) == STATUS_OK) {
            json_array_remove(missing, i);
        } else {
            report(check, container, part_text(part, "device"), err.text);
            i++;
        }
        json_decref(wanted);
    }
    return json_array_size(missing) < count;
}

static void repair(struct check *check, const struct container *container, json_t *record)
{
    const char *key = container->owner.key;
    const json_t *now = json_object_get(record, "now");
    struct error err = ERROR_INIT;
    for (size_t i = 0; i < json_array_size(now); i++) {
        const json_t *part = json_array_get(now, i);
        repair_lost(check, container, part);
        if (has_host_end_down(part)) {
            raise_host_end(check, container, part);
        }
    }
    if (attach_missing(check, container, record)) {
        if (device_record__write(check->host, key, record, &err) != STATUS_OK) {
            log_warn("host.devices", "instance=%s text=\"%s\"", key, err.text);
        }
        hairpin__apply(check->host, key);
    }
    if (json_object_get(record, "rescan_error") != NULL) {
        report(check, container, "", part_text(record, "rescan_error"));
    }
}

static void check_container(struct check *check, const struct container *container)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request request = {.key = container->owner.key, .until_ms = HOST_JOB_NO_WAIT};
    int64_t pid = 0;
    if (!looks_faulty(check, container)) {
        return;
    }
    if (host_job_begin(check->host, request, &job, ERROR_IGNORED) != STATUS_OK) {
        keep_reported(check, container);
        return;
    }
    json_t *record = device_record__read(check->host, container->owner.key);
    if (record == NULL) { /* an unreadable record does not show that a fault is gone */
        keep_reported(check, container);
        return;
    }
    const int status = instances__look_init(check->host, job->instance, &pid);
    if ((status == INSTANCE_RUNNING || status == INSTANCE_FROZEN) && pid == container->owner.pid &&
        is_current(record, container, &check->arena)) {
        repair(check, container, record);
    }
    json_decref(record);
}

static size_t list_running(struct check *check, struct container **out)
{
    struct arena *arena = &check->arena;
    size_t count = 0;
    registry__lock(check->host);
    for (const struct instance *one = instances__first(check->host); one != NULL; one = one->hh.next) {
        if (one->status == INSTANCE_RUNNING || one->status == INSTANCE_FROZEN) {
            *out = arena_grow(arena, *out, count, sizeof **out);
            (*out)[count++] = (struct container){{check->host, arena_strdup(arena, one->key), one->init_pid},
                                                 arena_strdup(arena, one->project),
                                                 arena_strdup(arena, one->name),
                                                 one->pid};
        }
    }
    registry__unlock(check->host);
    return count;
}

void host_check_devices(struct host *host)
{
    struct check check = {.host = host, .faults = json_array()};
    struct container *containers = NULL;
    arena_init(&check.arena);
    pthread_mutex_lock(&checks.lock);
    const size_t count = list_running(&check, &containers);
    for (size_t i = 0; i < count && !host->stopping; i++) {
        check_container(&check, &containers[i]);
    }
    clear_repaired(check.faults);
    json_decref(checks.reported);
    checks.reported = check.faults;
    arena_clear(&check.arena);
    pthread_mutex_unlock(&checks.lock);
}
