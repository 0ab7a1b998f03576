/* Decides the settings and the member of a new instance, in the transaction that inserts its operation and its row. */
#include "backup_source.h"
#include "create.h"
#include "creation_epoch.h"
#include "import_overrides.h"
#include "server/cluster/cluster.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/entering.h"
#include "server/core/base/instance_sizes.h"
#include "server/core/base/keys.h"
#include "server/core/base/levels.h"
#include "server/core/base/project.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/machines/new_hardware.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/instances/rules.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/networks/addresses/isolated_nics.h"
#include "server/services/networks/addresses/proxy_ports.h"
#include "server/services/networks/addresses/proxy_tenants.h"
#include "server/services/placement/candidates.h"
#include "server/services/placement/damage.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include <string.h>

void creation_note_members(struct creation *work)
{
    online_members(&work->place.online, work->arena);
    const struct view *view = view_get();
    work->target_blocked = work->place.target != 0 && level_show(view->message, work->place.target).blocked;
    const char *architecture = view_config(view, "images.default_architecture");
    work->default_architecture = arena_strdup(work->arena, architecture != NULL ? architecture : "");
    view_unref(view);
}

int creation_set_target(struct creation *work, struct error *err)
{
    const char *target = work->request->target;
    if (target[0] == '@') {
        work->place.group = target + 1;
        return STATUS_OK;
    }
    return target_resolve(the_daemon, target, &work->place.target, err);
}

/* ---- placement ---- */

static int check_target(const struct creation *work, const struct placement_member *target, struct error *err)
{
    if (target == NULL || target->state == MEMBER_PENDING) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (target->state == MEMBER_EVACUATED) {
        return error_because(err, CAUSE_MEMBER_EVACUATED, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
    }
    if (!target->online && work->target_blocked) {
        return error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                             "Target cluster member waits for other members to be upgraded");
    }
    if (!target->online) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION, "Target cluster member is offline");
    }
    if (!target->project_may) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "Project isn't allowed to use this cluster member: \"%.128s\"", target->name);
    }
    return placement_check_rules(target, err);
}

/* The volumes that disks may name although they do not exist yet. */
static const struct volume *list_coming(const struct creation *work, size_t *count)
{
    const bool is_awaited = work->awaited_count > 0;
    covey_assert(!is_awaited || work->volumes.count == 0);
    *count = is_awaited ? work->awaited_count : work->volumes.count;
    return is_awaited ? work->awaited : new_volumes_list(&work->volumes);
}

/* A backup or another server is the origin of all disks, and those sources check them. */
static int check_namesakes(struct sql *sql, const struct creation *work, struct placement_member *member,
                           struct error *err)
{
    const struct disk_user user = {0, work->project_id, member->id, work->profile_ids, work->profile_count};
    const struct device_set *disks = work->place.devices;
    if (work->backup != NULL || str_eq(work->request->source->type, "migration")) {
        return STATUS_OK;
    }
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        const struct device_settings *kept = devices_find(&work->original.kept_disks, disk->name);
        const struct device_settings *original = devices_find(&work->original.expanded.devices, disk->name);
        const bool is_kept = kept != NULL && original != NULL;
        const bool is_named = !is_kept && devices_find(&work->own.devices, disk->name) != NULL;
        if (disk_volume(disk) != DISK_UNBOUND || (is_named && work->place.target != 0)) {
            continue;
        }
        const enum disk_origin origin = is_kept    ? DISK_FROM_ELSEWHERE
                                        : is_named ? DISK_WITHOUT_MEMBER
                                                   : DISK_FROM_PROFILE;
        struct device_settings named = *disk;
        named.binding = is_kept ? original->binding : disk->binding; /* a copy may stay with its original's volume */
        if (namesake_check(sql, &user, &named, origin, work->arena, err) != STATUS_OK) {
            member->lacks = volume_of_device(disk, work->arena);
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Leaves out the members on which a disk would attach another instance's data. Fails if that leaves none. */
static int avoid_held_volumes(struct sql *sql, struct creation *work, struct error *err)
{
    struct placement_query *query = &work->place;
    struct error refusal = ERROR_INIT;
    bool has_member = false;
    for (size_t i = 0; i < query->count; i++) {
        struct placement_member *member = &query->members[i];
        struct error why = ERROR_INIT;
        if (member->lacks != NULL || (query->target != 0 && query->target != member->id)) {
            continue;
        }
        if (check_namesakes(sql, work, member, &why) == STATUS_OK) {
            has_member = true;
        } else if (why.cause == CAUSE_IN_USE) {
            refusal = why;
        } else {
            *err = why;
            return (int)err->code;
        }
    }
    if (has_member || refusal.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = refusal;
    return (int)err->code;
}

/* Sets query->member, to 0 if no member is suitable. */
static int choose_member(struct sql *sql, struct creation *work, struct error *err)
{
    struct placement_query *query = &work->place;
    query->project = work->project_id;
    query->type = work->type;
    query->architecture = work->architecture;
    if (str_empty(query->architecture)) {
        const char *preferred = project_own_setting(sql, work->project_id, "images.default_architecture", work->arena);
        query->architecture = preferred != NULL ? preferred : work->default_architecture;
    }
    query->waives_sources = !work->request->start;
    query->config = &work->expanded.config;
    struct device_set *existing = arena_alloc(work->arena, sizeof *existing);
    size_t coming_count = 0;
    const struct volume *coming = list_coming(work, &coming_count);
    *existing = volumes_other_devices(&work->expanded.devices, coming, coming_count, work->arena);
    query->devices = existing;
    query->all_devices = &work->expanded.devices;
    const struct instance who = {
        .project_id = work->project_id, .name = work->name, .expanded.devices = work->expanded.devices};
    if (placement_load(sql, query, work->arena, err) != STATUS_OK ||
        instance_avoid_namesakes(sql, &who, query, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query->count && work->waives_affinity; i++) {
        query->members[i].spread_forbids = query->members[i].together_forbids = false;
    }
    if ((query->group != NULL || query->target != 0) &&
        restriction_check_target(sql, &query->limits, query->group, work->admin || query->uploaded, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (query->target != 0 && check_target(work, placement_member_of(query, query->target), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (avoid_held_volumes(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!work->clustered && work->type == INSTANCE_TYPE_MACHINE) { /* with only one host, the user has chosen it */
        query->members[0].machines.runs_now = false;
        if (placement_check_rules(&query->members[0], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    placement_decide(query);
    return STATUS_OK;
}

/* ---- the settings ---- */

int creation_take_type(struct creation *work, enum instance_type type, const char *what, struct error *err)
{
    if (!str_empty(work->request->type) && source_check_type(what, type, work->type, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->type = type;
    return STATUS_OK;
}

/* Starts from the source's defaults, and finds the profiles. A transaction may repeat this. */
static int resolve_source(struct sql *sql, struct creation *work, struct error *err)
{
    static char *default_profiles[] = {"default"};
    const Covey__V1__StringList *requested = work->request->profiles;
    work->own = work->expanded = (struct spec){0};
    work->type = instance_type_of(work->request->type);
    work->architecture = work->request->architecture;
    work->base_image = "";
    work->created_ns = time_unix_ns();
    work->profiles = default_profiles;
    work->profile_count = 1;
    work->profile_ids = NULL;
    work->awaited_count = 0;
    work->volumes = (struct new_volumes){work->arena, work->project, work->name, work->backup != NULL};
    if (work->source->resolve != NULL && work->source->resolve(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (requested != NULL) {
        work->profiles = requested->values;
        work->profile_count = requested->n_values;
    } else if (work->profile_ids != NULL) {
        return STATUS_OK;
    }
    work->profile_ids = arena_alloc(work->arena, (INSTANCE_PROFILES_MAX + 1) * sizeof *work->profile_ids);
    return profiles_resolve(sql, work->project_id, work->profiles, work->profile_count, work->profile_ids, err);
}

int instance_fill_volatile(struct sql *sql, struct spec *own, const struct device_set *expanded, struct arena *arena,
                           struct error *err)
{
    for (size_t i = 0; i < expanded->count; i++) {
        const struct device_settings *device = &expanded->items[i];
        char *key = arena_printf(arena, "volatile.%s.hwaddr", device->name), address[18] = "";
        if (!str_eq(settings_get(&device->options, "type"), "nic") ||
            settings_get(&device->options, "hwaddr") != NULL || settings_get(&own->config, key) != NULL) {
            continue;
        }
        unsigned tries = 0;
        do {
            uint8_t random[3];
            random_bytes(random, sizeof random);
            snprintf(address, sizeof address, "00:16:3e:%02x:%02x:%02x", random[0], random[1], random[2]);
        } while (instance_mac_taken(sql, address) && ++tries < NAME_TRIES_MAX);
        if (tries == NAME_TRIES_MAX) {
            return error_set(err, STATUS_INTERNAL, "No free MAC address was found in %d tries", NAME_TRIES_MAX);
        }
        settings_set(&own->config, key, address, arena);
    }
    if (settings_get(&own->config, "volatile.uuid") == NULL) {
        char uuid[37];
        uuid_new(uuid);
        settings_set(&own->config, "volatile.uuid", uuid, arena);
    }
    return STATUS_OK;
}

/* A copy may have its original's addresses until it starts. An instance that replaces its original may not. */
static bool is_copy(const struct creation *work)
{
    return work->source->has_original && !work->request->source->keep_identity;
}

static bool is_unchanged_backup(const struct creation *work)
{
    return work->backup != NULL && work->overrides == NULL;
}

/* They come from a file or from another server, and the doctor reports those without effect. */
static bool has_foreign_settings(const struct creation *work)
{
    return work->backup != NULL || work->overrides != NULL || str_eq(work->request->source->type, "migration");
}

static bool is_strict(const struct creation *work)
{
    return work->strict && !(work->admin && has_foreign_settings(work));
}

static int admit_settings(struct sql *sql, struct creation *work, struct error *err)
{
    struct instance next = {.project = work->project,
                            .project_id = work->project_id,
                            .name = work->name,
                            .type = work->type,
                            .profile_ids = work->profile_ids,
                            .profile_count = work->profile_count,
                            .own = work->own};
    size_t coming_count = 0;
    const struct volume *coming = list_coming(work, &coming_count);
    const struct admission admission = {.change = "instance creation",
                                        .next = &next,
                                        .admin = work->admin,
                                        .tenant = !work->admin,
                                        .strict = is_strict(work),
                                        .drops_volatile = work->source->has_original,
                                        .is_copy = is_copy(work),
                                        .snapshots = work->snapshot_count,
                                        .followers = coming,
                                        .follower_count = coming_count,
                                        .from_backup = work->backup != NULL,
                                        .inherited = is_unchanged_backup(work) ? &next.expanded : work->inherited};
    if (admission_check(sql, &admission, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->own = next.own;
    work->expanded = next.expanded;
    disks_keep(&work->expanded.devices, &work->original.kept_disks);
    return STATUS_OK;
}

static int apply_request(struct sql *sql, struct creation *work, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request = work->request;
    struct arena *arena = work->arena;
    struct settings limits = {0};
    char *types = arena_alloc(arena, INSTANCE_TYPES_BYTES_MAX);
    config_text("instances.types", types, INSTANCE_TYPES_BYTES_MAX);
    if (instance_type_limits(request->instance_type, types, &limits, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->type == INSTANCE_TYPE_MACHINE && settings_get(&limits, "limits.cpu.allowance") != NULL) {
        return error_invalid(err, "instance_type",
                             "Instance type \"%.64s\" has a fraction of a CPU, but a virtual machine needs whole CPUs",
                             request->instance_type);
    }
    for (size_t i = 0; i < limits.count; i++) {
        settings_set(&work->own.config, limits.items[i].key, limits.items[i].value, arena);
    }
    settings_from_map(&work->own.config, request->config, request->n_config, arena);
    devices_from_map(&work->own.devices, request->devices, request->n_devices, arena);
    if (!request->source->refresh) {
        return STATUS_OK;
    }
    /* A client that requests a refresh sends the MAC addresses of the original, which keeps them. */
    return instance_keep_own_macs(sql, 0, &(struct settings){0}, &work->own.config, arena, err);
}

static int complete_hardware(struct sql *sql, struct creation *work, struct error *err)
{
    struct spec expanded = {0};
    if (work->type != INSTANCE_TYPE_MACHINE) {
        return STATUS_OK;
    }
    if (instance_expand(sql, work->profile_ids, work->profile_count, &work->own, &expanded, work->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const struct settings *original = work->backup != NULL ? &work->backup->was : &expanded.config;
    machine_complete_hardware(&work->own, &expanded, work->source->has_original ? original : NULL, work->arena);
    return STATUS_OK;
}

static int drop_forbidden_schedules(struct sql *sql, struct creation *work, struct error *err)
{
    if (!work->source->has_original || work->is_return) {
        return STATUS_OK;
    }
    return entering_drop_schedules(sql, work->project_id, "The instance", &work->own.config, work->arena,
                                   &work->left_out, err);
}

/* A tenant can also choose the MAC addresses that a backup or another server names. */
static int drop_macs_of_tenant(struct sql *sql, struct creation *work, struct error *err)
{
    struct settings *config = &work->own.config;
    struct restrictions rules = {0};
    if (!work->admin && restrictions_load(sql, work->project_id, &rules, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = config->count; i > 0 && restriction_isolates(&rules); i--) {
        const char *key = config->items[i - 1].key;
        if (!config_is_mac_key(key)) {
            continue;
        }
        if (!work->source->has_original || import_overrides_have_key(work->overrides, key)) {
            return isolated_nics_refuse_mac(key, err);
        }
        settings_set(config, key, NULL, work->arena);
    }
    return STATUS_OK;
}

static int compose_settings(struct sql *sql, struct creation *work, struct error *err)
{
    const struct instance_source *source = work->source;
    struct settings *config = &work->own.config;
    if (apply_request(sql, work, err) != STATUS_OK ||
        (source->adjust != NULL && source->adjust(sql, work, err) != STATUS_OK) ||
        import_overrides_apply(sql, work, err) != STATUS_OK || complete_hardware(sql, work, err) != STATUS_OK ||
        drop_forbidden_schedules(sql, work, err) != STATUS_OK || admit_settings(sql, work, err) != STATUS_OK ||
        instance_find_pool(sql, &work->expanded.devices, &work->pool_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_set(config, "volatile.uuid", NULL, work->arena);
    guest_renew_id(config, work->arena);
    settings_set(config, "volatile.base_image", work->base_image, work->arena);
    settings_set(config, "volatile.last_state.power", "STOPPED", work->arena);
    settings_set(config, TEMPLATE_TRIGGER, source->trigger, work->arena);
    settings_set(config, "volatile.cluster.group", work->place.group, work->arena); /* evacuations stay inside it */
    /* Only a forged backup has a longer record, which would make the instance impossible to edit. */
    if (work->protection != NULL && strlen(work->protection) <= SETTING_VALUE_MAX) {
        settings_set(config, PROTECTION_RECORD_KEY, work->protection, work->arena);
    }
    if (source->keep_volatile != NULL) {
        source->keep_volatile(sql, work);
    }
    if (import_overrides_apply_addresses(sql, work, err) != STATUS_OK ||
        drop_macs_of_tenant(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_fill_volatile(sql, &work->own, &work->expanded.devices, work->arena, err);
}

/* ---- the transaction ---- */

/* A transfer may reveal the original later, or correct this. */
static const char *find_origin(const struct creation *work)
{
    struct settings sent = {0};
    if (work->original.instance != NULL) {
        return instance_uuid(work->original.instance);
    }
    if (!work->source->has_original) {
        return "";
    }
    settings_from_map(&sent, work->request->config, work->request->n_config, work->arena);
    return settings_get(work->backup != NULL ? &work->backup->was : &sent, "volatile.uuid");
}

static int insert_instance(struct sql *sql, struct creation *work, const char *uuid, struct error *err)
{
    const struct placement_member *member = placement_member_of(&work->place, work->place.member);
    int64_t architecture = architecture_id(!str_empty(work->architecture) ? work->architecture : member->architecture);
    if (sql_exec(sql, err,
                 "INSERT INTO instances (node_id, project_id, name, architecture, ephemeral, creation_date, "
                 "description, storage_pool_id, phase, operation, type, id)"
                 " VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, nullif(?12, 0))",
                 "iisiiisiisii", (int64_t)member->id, work->project_id, work->name, architecture,
                 (int64_t)work->request->ephemeral, work->created_ns, work->request->description, work->pool_id,
                 (int64_t)PHASE_CREATING, uuid, (int64_t)work->type, work->former_id) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t id = sql_last_id(sql);
    for (size_t i = 0; i < work->profile_count; i++) {
        if (sql_exec(sql, err,
                     "INSERT INTO instances_profiles (instance_id, profile_id, apply_order) VALUES (?1, ?2, ?3)", "iii",
                     id, work->profile_ids[i], (int64_t)i + 1) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (creation_epoch_record(sql, id, err) != STATUS_OK ||
        data_origin_store(sql, DATA_OF_INSTANCE, id, find_origin(work), err) != STATUS_OK ||
        spec_store(sql, "instance", id, &work->own, work->arena, err) != STATUS_OK ||
        (work->source->insert != NULL && work->source->insert(sql, work, id, uuid, err) != STATUS_OK) ||
        (is_copy(work) && work->request->source->override_snapshot_profiles &&
         snapshots_adopt_profiles(sql, id, work->arena, err) != STATUS_OK) ||
        instance_nics_hook(sql, is_copy(work) ? NIC_COPY : NIC_CREATE, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return placement_record(sql, id, "", &work->place, work->arena, err);
}

static int check_name_free(struct sql *sql, const struct creation *work, struct error *err)
{
    int64_t taken = 0;
    if (sql_get_int(sql, &taken, err, "SELECT coalesce(max(id), 0) FROM instances WHERE project_id = ?1 AND name = ?2",
                    "is", work->project_id, work->name) != STATUS_OK) {
        return (int)err->code;
    }
    if (taken == 0) {
        return STATUS_OK;
    }
    error_set(err, STATUS_ALREADY_EXISTS, "Instance \"%s\" already exists", work->name);
    return instance_hint_leftover(sql, taken, err);
}

int creation_admit(struct sql *sql, struct creation *work, struct error *err)
{
    if (project_id(sql, work->project, &work->project_id, err) != STATUS_OK ||
        resolve_source(sql, work, err) != STATUS_OK || check_name_free(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return compose_settings(sql, work, err);
}

static int admit_volumes(struct sql *sql, const struct creation *work, bool is_write, struct error *err)
{
    const struct volume_admission how = {.caller = work->caller, .strict = is_strict(work)};
    return work->place.member == 0 ? STATUS_OK
                                   : new_volumes_admit(sql, &work->volumes, work->place.member, how, is_write, err);
}

int creation_plan(struct sql *sql, struct creation *work, struct error *err)
{
    if (creation_admit(sql, work, err) != STATUS_OK || choose_member(sql, work, err) != STATUS_OK ||
        admit_volumes(sql, work, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The admission did not know the member yet, so it has left out that member's own forwards and proxies. */
    const struct spec *inherited = is_unchanged_backup(work) ? &work->expanded : work->inherited;
    const struct device_set *accepted = work->admin && inherited != NULL ? &inherited->devices : NULL;
    const struct proxy_owner owner = {.project = work->project_id, .member = work->place.member};
    if (proxy_ports_check_devices(sql, owner.member, accepted, &work->expanded.devices, work->arena, err) !=
            STATUS_OK ||
        proxy_tenants_check_devices(sql, owner, accepted, &work->expanded.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_copy(work) || work->place.member == 0) {
        return STATUS_OK;
    }
    /* Nor could it compare the NICs with those of the member's instances. */
    const struct instance who = {.project = work->project,
                                 .project_id = work->project_id,
                                 .name = work->name,
                                 .member = work->place.member,
                                 .own = work->own,
                                 .expanded = work->expanded};
    return instance_check_nics(sql, &who, NULL, &work->expanded.devices, work->arena, err);
}

int creation_check_pool(struct sql *sql, const struct creation *work, struct error *err)
{
    if (work->former_id != 0) {
        return STATUS_OK;
    }
    return placement_check_damage(sql, work->place.member, work->pool_id, work->arena, err);
}

int creation_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct creation *work = ud;
    if (creation_plan(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->awaits_facts = work->may_refresh && work->place.target == 0 && placement_needs_refresh(&work->place);
    if (work->place.member == 0 || work->awaits_facts) {
        work->unsuitable = work->place.named != 0;
        return placement_none(&work->place, err);
    }
    if (creation_check_pool(sql, work, err) != STATUS_OK ||
        (work->volumes.count > 1 && admit_volumes(sql, work, true, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (work->source->download == NULL && insert_instance(sql, work, uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->op->member = work->place.member;
    return sql_exec(sql, err, "UPDATE operations SET node_id = ?2 WHERE uuid = ?1", "si", uuid,
                    (int64_t)work->place.member);
}
