/* What a new instance will be, and where: judged in the transaction that inserts the operation and its row. */
#include "admission.h"
#include "backup_source.h"
#include "create.h"
#include "guest_changes.h"
#include "nics.h"
#include "relocate.h"
#include "server/cluster/cluster.h"
#include "server/core/base/instance_types.h"
#include "server/core/base/keys.h"
#include "server/core/base/levels.h"
#include "server/core/base/project.h"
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

/* ---- placement ---- */

static int check_target(const struct creation *work, const struct placement_member *target, struct error *err)
{
    if (target == NULL || target->state == MEMBER_PENDING) {
        return error_set(err, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (target->state == MEMBER_EVACUATED) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
    }
    if (!target->online) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         work->target_blocked ? "Target cluster member waits for other members to be upgraded"
                                              : "Target cluster member is offline");
    }
    if (!target->project_may) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Project isn't allowed to use this cluster member: \"%.128s\"",
                         target->name);
    }
    return placement_check_rules(target, err);
}

/* Loads what is known of the members, and chooses. Nobody may take it: query->member is 0. */
static int place(struct sql *sql, struct creation *work, struct error *err)
{
    struct placement_query *query = &work->place;
    query->project = work->project_id;
    query->architecture = work->architecture;
    if (str_empty(query->architecture)) {
        const char *preferred = project_own_setting(sql, work->project_id, "images.default_architecture", work->arena);
        query->architecture = preferred != NULL ? preferred : work->default_architecture;
    }
    query->config = &work->expanded.config;
    query->devices = &work->expanded.devices;
    int status = placement_load(sql, query, work->arena, err);
    const struct instance who = {
        .project_id = work->project_id, .name = work->name, .expanded.devices = work->expanded.devices};
    status = status == STATUS_OK ? instance_avoid_namesakes(sql, &who, query, work->arena, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    if (query->group != NULL || query->target != 0) {
        /* The member that holds an uploaded backup was not the caller's choice. */
        status = restriction_check_target(sql, &query->limits, query->group, work->admin || work->backup != NULL, err);
    }
    if (status == STATUS_OK && query->target != 0) {
        status = check_target(work, placement_member_of(query, query->target), err);
    }
    if (status == STATUS_OK) {
        placement_decide(query);
    }
    return status;
}

/* ---- what it will be ---- */

static int resolve_copy(struct sql *sql, struct creation *work, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request = work->request;
    char **names = NULL;
    int status = copy_source_load(sql, work->project, request->source, work->arena, &work->from, err);
    if (status != STATUS_OK) {
        return status;
    }
    work->architecture = architecture_name((int)work->from.instance->architecture);
    work->profile_ids = arena_alloc(work->arena, (INSTANCE_PROFILES_MAX + 1) * sizeof *work->profile_ids);
    copy_source_profiles(&work->from, &names, &work->profile_count);
    if (request->profiles != NULL) {
        names = request->profiles->values;
        work->profile_count = request->profiles->n_values;
    }
    return profiles_resolve(sql, work->project_id, names, work->profile_count, work->profile_ids, err);
}

static int resolve(struct sql *sql, struct creation *work, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request = work->request;
    bool from_image = source_is_image(request->source) &&
                      !source_is_remote(request->source); /* what is not here yet is judged when it is */
    int status =
        from_image ? image_find(sql, work->project_id, request->source, work->arena, &work->image, err) : STATUS_OK;
    if (status != STATUS_OK) {
        return status;
    }
    if (source_is_copy(request->source)) {
        return resolve_copy(sql, work, err);
    }
    work->architecture = from_image ? work->image.architecture : request->architecture;
    work->profile_ids = arena_alloc(work->arena, (INSTANCE_PROFILES_MAX + 1) * sizeof *work->profile_ids);
    if (request->profiles == NULL && from_image && work->image.has_profiles) {
        work->profile_ids = work->image.profile_ids;
        work->profile_count = work->image.profile_count;
        return STATUS_OK;
    }
    char *fallback[] = {"default"};
    char **names = request->profiles != NULL ? request->profiles->values : fallback;
    work->profile_count = request->profiles != NULL ? request->profiles->n_values : 1;
    return profiles_resolve(sql, work->project_id, names, work->profile_count, work->profile_ids, err);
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

/* What the other server has decided for the instance there: here it is decided anew. The answer: its image. */
static const char *leave_behind(struct settings *config, struct arena *arena)
{
    static const char *const keys[] = {"volatile.last_state.idmap", "volatile.idmap.base", "volatile.idmap.current",
                                       "volatile.idmap.next", "volatile.last_state.power"};
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        settings_set(config, keys[i], NULL, arena);
    }
    const char *image = settings_get(config, "volatile.base_image");
    return image != NULL ? image : "";
}

/* Whether the settings come from another instance, here or elsewhere, or from its backup. */
static bool has_original(const struct creation *work)
{
    return source_is_copy(work->request->source) || source_is_migration(work->request->source) || work->backup != NULL;
}

static int admit(struct sql *sql, struct creation *work, struct error *err)
{
    struct instance next = {.project = work->project,
                            .project_id = work->project_id,
                            .name = work->name,
                            .profile_ids = work->profile_ids,
                            .profile_count = work->profile_count,
                            .own = work->own};
    struct admission admission = {.change = "instance creation",
                                  .next = &next,
                                  .admin = work->admin,
                                  .drops_volatile = has_original(work),
                                  .is_copy = has_original(work),
                                  .from_backup = work->backup != NULL};
    if (work->backup != NULL) {
        admission.snapshots = work->backup->count;
        admission.inherited = &next.expanded;
    } else if (source_is_copy(work->request->source)) {
        admission.snapshots = work->from.other_count;
        admission.inherited =
            work->from.instance->project_id == work->project_id ? &work->from.instance->expanded : NULL;
    }
    if (admission_check(sql, &admission, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->own = next.own;
    work->expanded = next.expanded;
    return STATUS_OK;
}

static int compose(struct sql *sql, struct creation *work, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request = work->request;
    struct arena *arena = work->arena;
    work->own = (struct spec){0};
    work->expanded = (struct spec){0};
    for (size_t i = 0; i < work->image.properties.count; i++) {
        const struct setting *property = &work->image.properties.items[i];
        char *key = arena_printf(arena, "image.%s", property->key);
        if (strlen(key) <= SETTING_KEY_MAX) {
            settings_set(&work->own.config, key, property->value, arena);
        }
    }
    const bool copy = source_is_copy(request->source);
    const char *base_image = work->image.fingerprint;
    if (copy) {
        copy_source_settings(&work->from, &work->own, &base_image, arena);
    }
    struct settings limits = {0};
    char *types = arena_alloc(arena, INSTANCE_TYPES_BYTES_MAX);
    config_text("instances.types", types, INSTANCE_TYPES_BYTES_MAX);
    int status = instance_type_limits(request->instance_type, types, &limits, arena, err);
    for (size_t i = 0; i < limits.count; i++) {
        settings_set(&work->own.config, limits.items[i].key, limits.items[i].value, arena);
    }
    if (status != STATUS_OK) {
        return status;
    }
    settings_from_map(&work->own.config, request->config, request->n_config, arena);
    devices_from_map(&work->own.devices, request->devices, request->n_devices, arena);
    if (source_is_migration(request->source)) {
        base_image = leave_behind(&work->own.config, arena);
    }
    /* A client that asks for a refresh sends the MAC addresses of the original, which stays. */
    if (request->source->refresh &&
        instance_keep_own_macs(sql, 0, &(struct settings){0}, &work->own.config, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->backup != NULL) {
        if (instance_expand(sql, work->profile_ids, work->profile_count, &work->own, &work->expanded, arena, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        backup_source_root(work->backup, &work->own, &work->expanded, arena);
    }
    if (admit(sql, work, err) != STATUS_OK ||
        instance_find_pool(sql, &work->expanded.devices, &work->pool_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_set(&work->own.config, "volatile.uuid", NULL, arena);
    guest_renew_id(&work->own.config, arena);
    settings_set(&work->own.config, "volatile.base_image", base_image, arena);
    settings_set(&work->own.config, "volatile.last_state.power", "STOPPED", arena);
    settings_set(&work->own.config, "volatile.apply_template",
                 copy || source_is_migration(request->source) ? "copy" : "create", arena);
    settings_set(&work->own.config, "volatile.cluster.group", work->place.group,
                 arena); /* an evacuation stays inside it */
    if (work->backup != NULL) {
        backup_source_volatile(sql, work->backup, &work->own, arena);
    }
    return instance_fill_volatile(sql, &work->own, &work->expanded.devices, arena, err);
}

static int insert(struct sql *sql, struct creation *work, const char *uuid, struct error *err)
{
    const struct placement_member *member = placement_member_of(&work->place, work->place.member);
    int64_t architecture = architecture_id(!str_empty(work->architecture) ? work->architecture : member->architecture);
    int status =
        sql_exec(sql, err,
                 "INSERT INTO instances (node_id, project_id, name, architecture, ephemeral, creation_date, "
                 "description, storage_pool_id, phase, operation)"
                 " VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, 1, ?9)",
                 "iisiiisis", (int64_t)member->id, work->project_id, work->name, architecture,
                 (int64_t)work->request->ephemeral, work->backup != NULL ? work->backup->created_ns : time_unix_ns(),
                 work->request->description, work->pool_id, uuid);
    int64_t id = status == STATUS_OK ? sql_last_id(sql) : 0;
    for (size_t i = 0; i < work->profile_count && status == STATUS_OK; i++) {
        status = sql_exec(sql, err,
                          "INSERT INTO instances_profiles (instance_id, profile_id, apply_order) VALUES (?1, ?2, ?3)",
                          "iii", id, work->profile_ids[i], (int64_t)i + 1);
    }
    status = status == STATUS_OK ? spec_store(sql, "instance", id, &work->own, work->arena, err) : status;
    if (status == STATUS_OK && source_is_copy(work->request->source)) {
        status = copy_source_rows(sql, &work->from, id, uuid, err);
    }
    if (status == STATUS_OK && work->backup != NULL) {
        const struct copy_owner owner = {settings_get(&work->own.config, "volatile.uuid"), work->project, work->name,
                                         work->pool_id};
        status = backup_source_rows(sql, work->backup, id, owner, uuid, err);
    }
    if (status == STATUS_OK) {
        status = instance_nics_hook(sql, has_original(work) ? NIC_COPY : NIC_CREATE, id, err);
    }
    status = status == STATUS_OK ? placement_record(sql, id, "", &work->place, work->arena, err) : status;
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE operations SET node_id = ?2 WHERE uuid = ?1", "si", uuid,
                                          (int64_t)member->id)
                               : status;
}

static int check_name(struct sql *sql, const struct creation *work, struct error *err)
{
    int64_t taken = 0;
    int status = sql_get_int(sql, &taken, err, "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2",
                             "is", work->project_id, work->name);
    return status == STATUS_OK && taken > 0
               ? error_set(err, STATUS_ALREADY_EXISTS, "Instance \"%s\" already exists", work->name)
               : status;
}

/* Everything that can be judged before there is a row, the place included. */
int creation_judge(struct sql *sql, struct creation *work, struct error *err)
{
    if (project_id(sql, work->project, &work->project_id, err) != STATUS_OK || resolve(sql, work, err) != STATUS_OK ||
        check_name(sql, work, err) != STATUS_OK || compose(sql, work, err) != STATUS_OK ||
        place(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_original(work) || work->place.member == 0) {
        return STATUS_OK;
    }
    /* Admission did not know the member, and so not the instances beside which this one will be. */
    const struct instance who = {.project = work->project,
                                 .project_id = work->project_id,
                                 .name = work->name,
                                 .member = work->place.member,
                                 .own = work->own,
                                 .expanded = work->expanded};
    return instance_check_nics(sql, &who, NULL, &work->expanded.devices, work->arena, err);
}

int creation_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct creation *work = ud;
    int status = creation_judge(sql, work, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (work->place.member == 0) {
        work->unsuitable = work->place.named != 0;
        return placement_none(&work->place, err);
    }
    if (source_is_remote(work->request->source)) {
        work->op->member = work->place.member; /* it gets the image */
        return sql_exec(sql, err, "UPDATE operations SET node_id = ?2 WHERE uuid = ?1", "si", uuid,
                        (int64_t)work->place.member);
    }
    if (insert(sql, work, uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->op->member = work->place.member;
    return STATUS_OK;
}
