/* The hooks for NICs, and the rule that a member's DNS server knows only one instance by each name; see nics.h. */
#include "nics.h"
#include "change_plan.h"
#include "server/core/base/quota.h"
#include "server/model/devices/device_options.h"
#include "server/services/networks/addresses/addresses.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/networks/read/lans.h"
#include "server/services/placement/candidates.h"
#include "server/services/volumes/bindings.h"

/* ---- hooks ---- */

int instance_nic_hwaddr(struct sql *sql, const struct instance *instance, struct device_settings *nic,
                        struct settings *generated, const char **out, struct arena *arena, struct error *err)
{
    const char *key = arena_printf(arena, "volatile.%s.hwaddr", nic->name);
    *out = settings_get(&nic->options, "hwaddr");
    if (*out == NULL) {
        *out = settings_get(&instance->own.config, key);
    }
    if (*out != NULL && device_is_mac(*out)) {
        return STATUS_OK;
    }
    struct spec filled = {0};
    if (instance_fill_volatile(sql, &filled, &(struct device_set){nic, 1}, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = settings_get(&filled.config, key);
    if (*out == NULL) {
        return error_invalid(err, "devices", "Option \"hwaddr\" of device \"%s\" is not a MAC address", nic->name);
    }
    settings_set(generated, key, *out, arena);
    return STATUS_OK;
}

static int ensure_hwaddr(struct sql *sql, const struct instance *instance, struct device_settings *nic,
                         struct arena *arena, const char **out, struct error *err)
{
    struct settings generated = {0};
    const int status = instance_nic_hwaddr(sql, instance, nic, &generated, out, arena, err);
    if (status != STATUS_OK || generated.count == 0) {
        return status;
    }
    return config_put(sql, instance->id, generated.items[0].key, *out, err);
}

static int store_addresses(struct sql *sql, enum nic_event event, const struct instance *instance, struct arena *arena,
                           struct error *err)
{
    const struct device_set *devices = &instance->expanded.devices;
    struct nic_request *nics = arena_alloc(arena, (devices->count + 1) * sizeof *nics);
    struct instance_nics record = {.id = instance->id,
                                   .project = instance->project_id,
                                   .member = instance->member,
                                   .name = instance->name,
                                   .nics = nics};
    for (size_t i = 0; i < devices->count; i++) {
        struct device_settings *device = &devices->items[i];
        struct nic_request *nic = &nics[record.nic_count];
        if (networks_load_for_nic(sql, instance->project_id, device, &nic->network, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (nic->network.driver == NULL || !nic->network.driver->spans_cluster) {
            continue;
        }
        nic->device = device;
        record.nic_count++;
        if (ensure_hwaddr(sql, instance, device, arena, &nic->hwaddr, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const enum nic_conflicts conflicts = event == NIC_START                       ? CONFLICTS_REFUSE_ALL
                                         : event == NIC_COPY || event == NIC_MOVE ? CONFLICTS_ALLOW
                                                                                  : CONFLICTS_REFUSE_NEW;
    return addresses_store_nics(sql, &record, conflicts, arena, err);
}

enum { REGISTRIES_MAX = 4 };
static struct nic_registry registries[REGISTRIES_MAX] = {{addresses_are_used, store_addresses}};
static size_t registry_count = 1;

void instance_nics_register(const struct nic_registry *registry)
{
    covey_assert(registry_count < REGISTRIES_MAX);
    registries[registry_count++] = *registry;
}

int instance_nics_propose(const struct instance *now, const struct instance *next, struct settings *generated,
                          struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < registry_count; i++) {
        if (registries[i].propose != NULL && registries[i].propose(now, next, generated, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int instance_nics_check(const struct device_set *changed, struct error *err)
{
    for (size_t i = 0; i < registry_count; i++) {
        if (registries[i].check != NULL && registries[i].check(changed, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void instance_nics_publish(int64_t instance)
{
    for (size_t i = 0; i < registry_count; i++) {
        if (registries[i].publish != NULL) {
            registries[i].publish(instance);
        }
    }
}

/* One run of the hooks, for an instance or for the instances of a profile. */
struct hook_run {
    enum nic_event event;
    int64_t instance;
    const struct change_plan *users; /* NULL for one instance */
    struct arena *arena;
    bool used[REGISTRIES_MAX], any_used;
};

static int find_used_registries(struct sql *sql, void *ud, struct error *err)
{
    struct hook_run *run = ud;
    for (size_t i = 0; i < registry_count; i++) {
        if (registries[i].is_used(sql, run->arena, &run->used[i], err) != STATUS_OK) {
            return (int)err->code;
        }
        run->any_used = run->any_used || run->used[i];
    }
    return STATUS_OK;
}

static int call_registries(struct sql *sql, struct hook_run *run, struct error *err)
{
    struct instance *instances = NULL;
    size_t count = 1;
    if (find_used_registries(sql, run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!run->any_used) {
        return STATUS_OK;
    }
    if (run->users != NULL) {
        instances = run->users->after;
        count = run->users->count;
    } else if (instance_load_id(sql, run->instance, run->arena, &instances, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (run->event == NIC_DELETE) {
            instances[i].expanded.devices.count = 0;
        }
        for (size_t k = 0; k < registry_count; k++) {
            if (run->used[k] && registries[k].store(sql, run->event, &instances[i], run->arena, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int run_hooks(struct sql *sql, struct hook_run run, struct error *err)
{
    struct error outcome = ERROR_INIT; /* The caller's may hold an error that it has handled. */
    struct arena arena;
    arena_init(&arena);
    run.arena = &arena;
    const int status = call_registries(sql, &run, &outcome);
    arena_clear(&arena);
    if (status == STATUS_OK || (status == STATUS_NOT_FOUND && run.event == NIC_DELETE)) {
        return STATUS_OK;
    }
    *err = outcome;
    return status;
}

int instance_nics_hook(struct sql *sql, enum nic_event event, int64_t instance, struct error *err)
{
    if (event != NIC_START && event != NIC_DELETE &&
        disks_bind(sql, instance, event == NIC_MOVE || event == NIC_RENAME, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run_hooks(sql, (struct hook_run){.event = event, .instance = instance}, err);
}

int instance_nics_hook_plan(struct sql *sql, const struct change_plan *users, struct error *err)
{
    for (size_t i = 0; i < users->count; i++) {
        if (disks_store(sql, users->after[i].id, &users->after[i].expanded.devices, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return run_hooks(sql, (struct hook_run){.event = NIC_CHANGE, .users = users}, err);
}

static int write_start_hook(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return instance_nics_hook(sql, NIC_START, ((const struct hook_run *)ud)->instance, err);
}

static bool has_network_nic(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (networks_of_device(&devices->items[i]) != NULL) {
            return true;
        }
    }
    return false;
}

struct start_check {
    const struct instance *instance;
    struct hook_run *run;
};

static int read_for_start(struct sql *sql, void *ud, struct error *err)
{
    const struct start_check *check = ud;
    const struct device_set *devices = &check->instance->expanded.devices;
    for (size_t i = 0; i < devices->count; i++) {
        if (lans_check_access(sql, check->instance->project_id, &devices->items[i], check->run->arena, err) !=
            STATUS_OK) {
            return error_prefix(err, "Failed to start device \"%s\"", devices->items[i].name);
        }
    }
    return find_used_registries(sql, check->run, err);
}

static void publish_for_start(int64_t instance)
{
    for (size_t i = 0; i < registry_count; i++) {
        void (*publish)(int64_t) = registries[i].verify != NULL ? registries[i].verify : registries[i].publish;
        if (publish != NULL) {
            publish(instance);
        }
    }
}

int instance_nics_prepare_start(const struct instance *instance, struct error *err)
{
    /* The copy that a failover left behind becomes an instance of its own with this start. */
    const bool was_left_over = settings_get(&instance->own.config, QUOTA_LEFT) != NULL;
    const bool has_nics = has_network_nic(&instance->expanded.devices) || was_left_over;
    if ((has_nics ? instance_check_start_addresses(instance, err) : instance_check_start_ports(instance, err)) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (!has_nics) {
        publish_for_start(instance->id);
        return STATUS_OK;
    }
    struct arena arena;
    arena_init(&arena);
    struct hook_run run = {.instance = instance->id, .arena = &arena};
    const int status =
        daemon_read(the_daemon, DB_LOCAL, read_for_start, &(struct start_check){instance, &run}, NULL, err);
    arena_clear(&arena);
    if (status != STATUS_OK ||
        (run.any_used && daemon_write(the_daemon, NULL, write_start_hook, &run, NULL, NULL, NULL, err) != STATUS_OK)) {
        return (int)err->code;
    }
    publish_for_start(instance->id);
    return networks_catch_up(instance->member, instance->project_id, &instance->expanded.devices, err);
}

/* ---- DNS names ---- */

/* Checks against the project's instances on the same member whose names differ only in case. The plus signs make SQLite
 * search by name. */
static int check_namesakes(struct sql *sql, const struct instance *who, const struct device_set *before,
                           const struct device_set *devices, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT id FROM instances WHERE name = ?1 COLLATE NOCASE AND +node_id = ?2"
                                      " AND +project_id = ?3 AND name <> ?1 AND id <> ?4",
                                      "siii", who->name, (int64_t)who->member, who->project_id, who->id);
    int64_t *ids = NULL;
    size_t count = 0;
    while (sql_next(rows)) {
        ids = arena_grow(arena, ids, count, sizeof *ids);
        ids[count++] = sql_int(rows, 0);
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *other = NULL;
        if (instance_load_id(sql, ids[i], arena, &other, err) != STATUS_OK ||
            networks_check_beside(sql, who->name, before, (struct project_devices){who->project_id, devices},
                                  (struct project_devices){other->project_id, &other->expanded.devices},
                                  err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int instance_check_nics(struct sql *sql, const struct instance *who, const struct device_set *before,
                        const struct device_set *devices, struct arena *arena, struct error *err)
{
    const struct project_devices own = {who->project_id, devices};
    if ((before == NULL || !devices_same(before, devices)) &&
        (networks_check_beside(sql, who->name, before, own, own, err) != STATUS_OK ||
         check_namesakes(sql, who, before, devices, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return instance_check_new_addresses(sql, who, before, devices, arena, err);
}

int instance_check_neighbours(struct sql *sql, const struct instance *who, struct arena *arena, struct error *err)
{
    if (check_namesakes(sql, who, NULL, &who->expanded.devices, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_check_member_addresses(sql, who, arena, err);
}

int instance_avoid_namesakes(struct sql *sql, const struct instance *who, struct placement_query *query,
                             struct arena *arena, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT node_id FROM instances WHERE name = ?1 COLLATE NOCASE"
                                   " AND NOT (name = ?1 AND project_id = ?2) AND id <> ?3",
                                   "sii", who->name, who->project_id, who->id);
    uint64_t *members = NULL;
    size_t count = 0;
    while (sql_next(s)) {
        members = arena_grow(arena, members, count, sizeof *members);
        members[count++] = (uint64_t)sql_int(s, 0);
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        struct error why = ERROR_INIT;
        struct placement_member *member = placement_member_of(query, members[i]);
        struct instance there = *who;
        there.member = members[i];
        if (member != NULL && instance_check_neighbours(sql, &there, arena, &why) != STATUS_OK) {
            member->name_taken = true;
        }
    }
    return status;
}
