/* See destination.h. Most moves change only the member, and the admission checks only what changes. An instance that an
 * older version created can therefore be evacuated whatever today's rules are. */
#include "destination.h"

#include "project_volumes.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/edit_rules.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/networks/addresses/former_names.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"
#include <stdlib.h>
#include <string.h>

static int choose_profiles(struct sql *sql, const struct instance *now, const Covey__V1__StringList *given,
                           struct arena *arena, struct instance *there, struct error *err)
{
    there->profiles = given != NULL ? given->values : now->profiles;
    there->profile_count = given != NULL ? given->n_values : now->profile_count;
    there->profile_ids = arena_alloc(arena, (INSTANCE_PROFILES_MAX + 1) * sizeof *there->profile_ids);
    return profiles_resolve(sql, there->project_id, there->profiles, there->profile_count, there->profile_ids, err);
}

static int expand_settings(struct sql *sql, const struct instance *now, struct instance *there, struct arena *arena,
                           struct error *err)
{
    there->expanded = (struct spec){0};
    if (instance_expand(sql, there->profile_ids, there->profile_count, &there->own, &there->expanded, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    disks_keep(&there->expanded.devices, &now->expanded.devices);
    return STATUS_OK;
}

static bool names_pool(const Covey__Internal__V1__MoveRequest *more, const char *device)
{
    for (size_t i = 0; i < more->n_devices; i++) {
        const Covey__V1__Device *options = more->devices[i]->value;
        for (size_t k = 0; options != NULL && k < options->n_options && str_eq(more->devices[i]->key, device); k++) {
            if (strcmp(options->options[k]->key, "pool") == 0) {
                return true;
            }
        }
    }
    return false;
}

int destination_keep_pool(struct sql *sql, const struct instance *now, const char *pool, struct instance *there,
                          struct arena *arena, struct error *err)
{
    if (expand_settings(sql, now, there, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_settings *root = root_device(&there->expanded.devices);
    if (pool == NULL || (root != NULL && str_eq(settings_get(&root->options, "pool"), pool))) {
        return STATUS_OK;
    }
    const struct device_settings *from = root != NULL ? root : root_device(&now->expanded.devices);
    if (from == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance has no root disk");
    }
    struct device_settings *own = devices_add(&there->own.devices, from->name, arena);
    for (size_t i = 0; i < from->options.count; i++) {
        settings_set(&own->options, from->options.items[i].key, from->options.items[i].value, arena);
    }
    settings_set(&own->options, "pool", pool, arena);
    return expand_settings(sql, now, there, arena, err);
}

static const char *pool_of(const struct spec *expanded)
{
    const struct device_settings *root = root_device(&expanded->devices);
    return root != NULL ? settings_get(&root->options, "pool") : NULL;
}

/* The root goes to the requested pool, or else stays in its present one. */
static int choose_pool(struct sql *sql, const struct instance *now, const Covey__Internal__V1__MoveRequest *more,
                       struct arena *arena, struct instance *there, struct error *err)
{
    const struct device_settings *root = root_device(&there->expanded.devices);
    const bool asked = str_empty(more->pool) && root != NULL && names_pool(more, root->name);
    const char *pool = asked ? NULL : !str_empty(more->pool) ? more->pool : pool_of(&now->expanded);
    return destination_keep_pool(sql, now, pool, there, arena, err) == STATUS_OK
               ? instance_find_pool(sql, &there->expanded.devices, &there->pool_id, err)
               : (int)err->code;
}

static int name_member(struct sql *sql, struct arena *arena, struct instance *there, struct error *err)
{
    char *name = NULL;
    int status = sql_get_text(sql, &name, err, "SELECT name FROM nodes WHERE id = ?1", "i", (int64_t)there->member);
    there->member_name = arena_strdup(arena, name != NULL ? name : "");
    free(name);
    return status == STATUS_NOT_FOUND
               ? error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found")
               : status;
}

static void keep_later_value(struct settings *next, const char *key, const struct settings *began,
                             const struct settings *now, struct arena *arena)
{
    if (!str_eq(settings_get(began, key), settings_get(now, key))) {
        settings_set(next, key, settings_get(now, key), arena);
    }
}

/* The request names whole devices, and must not undo a limit or a disconnection that was set during the copy. */
static void keep_later_changes(const struct spec *began, const struct spec *now,
                               const Covey__Internal__V1__MoveRequest *more, struct spec *next, struct arena *arena)
{
    for (size_t i = 0; i < more->n_config; i++) {
        keep_later_value(&next->config, more->config[i]->key, &began->config, &now->config, arena);
    }
    for (size_t i = 0; i < more->n_devices; i++) {
        const char *name = more->devices[i]->key;
        const struct device_settings *before = devices_find(&began->devices, name);
        const struct device_settings *after = devices_find(&now->devices, name);
        struct device_settings *device = devices_find(&next->devices, name);
        if (before == NULL || after == NULL || device == NULL) {
            continue;
        }
        for (size_t k = 0; k < before->options.count; k++) {
            keep_later_value(&device->options, before->options.items[k].key, &before->options, &after->options, arena);
        }
        for (size_t k = 0; k < after->options.count; k++) {
            keep_later_value(&device->options, after->options.items[k].key, &before->options, &after->options, arena);
        }
    }
}

static int apply_request(struct sql *sql, const struct instance *now, const Covey__Internal__V1__MoveRequest *more,
                         const struct spec *began, struct arena *arena, struct instance *there, struct error *err)
{
    there->own = (struct spec){0};
    spec_overlay(&there->own, &now->own, arena);
    settings_from_map(&there->own.config, more->config, more->n_config, arena);
    devices_from_map(&there->own.devices, more->devices, more->n_devices, arena);
    if (began != NULL) {
        keep_later_changes(began, &now->expanded, more, &there->own, arena);
    }
    if (choose_profiles(sql, now, more->profiles, arena, there, err) != STATUS_OK ||
        expand_settings(sql, now, there, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((there->project_id != now->project_id || more->profiles != NULL) &&
        project_volumes_keep_disks(sql, now, there, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return choose_pool(sql, now, more, arena, there, err);
}

static int refuse_offline_volume(const struct instance *now, const struct volume *volume, struct error *err)
{
    error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION,
                  "The storage volume \"%s\" follows the instance, but is on the offline cluster member \"%s\"",
                  volume->name, now->member_name);
    return error_hint(err, "wait for that member, or detach the volume");
}

int destination_followers(struct sql *sql, const struct instance *now, const struct destination *to,
                          const struct instance *there, struct arena *arena, struct volume **out, size_t *count,
                          struct error *err)
{
    const char *taken = NULL;
    *out = NULL;
    *count = 0;
    if (there->member == now->member) {
        return STATUS_OK;
    }
    if (volumes_that_move(sql, now->project_id, now->id, now->member, &there->expanded, now->project_id, arena, out,
                          count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (to->abandoned && *count > 0) {
        return refuse_offline_volume(now, &(*out)[0], err);
    }
    /* project_volumes_admit() checks the names in another project. */
    if (!project_volumes_differ(sql, now, there) &&
        volumes_taken(sql, *out, *count, there->member, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    return taken == NULL ? STATUS_OK : volumes_refuse_namesake(there->member_name, taken, err);
}

static bool has_namesake(const struct volume *volume, const struct volume *others, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (others[i].id != volume->id && others[i].pool_id == volume->pool_id &&
            str_eq(others[i].name, volume->name)) {
            return true;
        }
    }
    return false;
}

const char *destination_describe_namesakes(struct sql *sql, const struct instance *now, const struct instance *there,
                                           struct arena *arena)
{
    const struct spec former = {.config = there->expanded.config, .devices = now->expanded.devices};
    struct other_volume *before = NULL;
    struct volume *after = NULL;
    size_t before_count = 0, after_count = 0;
    struct error err = ERROR_INIT; /* a failover must not fail for a warning */
    if (volumes_not_own(sql, now->project_id, now->id, now->member, &former, arena, &before, &before_count, &err) !=
            STATUS_OK ||
        volumes_attached(sql, there->project_id, there->member, &there->expanded.devices, arena, &after, &after_count,
                         &err) != STATUS_OK) {
        return NULL;
    }
    const char *names = NULL;
    for (size_t i = 0; i < before_count; i++) {
        const struct volume *volume = before[i].volume;
        if (!volume->iso && has_namesake(volume, after, after_count)) {
            names = arena_printf(arena, "%s%s\"%s/%s\" (%s)", names != NULL ? names : "", names != NULL ? ", " : "",
                                 volume->pool, volume->name, volume_relation_reason(before[i].relation));
        }
    }
    if (names == NULL) {
        return NULL;
    }
    const char *place = there->member != now->member ? arena_printf(arena, "on member %s", now->member_name)
                                                     : arena_printf(arena, "in project \"%s\"", now->project);
    return arena_printf(arena,
                        "Instance %s now uses another volume of the same name for %s, which may have other data. The "
                        "data that it has used so far stays %s.",
                        there->name, names, place);
}

/* Other profiles must not lift a protection, so it becomes an own key. */
static int keep_protection(struct sql *sql, const struct instance *now, struct instance *there, struct arena *arena,
                           struct error *err)
{
    struct spec expanded = {0};
    if (instance_expand(sql, there->profile_ids, there->profile_count, &there->own, &expanded, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    struct settings config = edit_lifted_protections(&now->expanded.config, &expanded.config, arena);
    settings_overlay(&config, &there->own.config, arena);
    there->own.config = config;
    return STATUS_OK;
}

/* Lists and checks the volumes that come along to the new member or project. */
static int plan_volumes(struct sql *sql, const struct instance *now, const struct destination *to, struct arena *arena,
                        const struct instance *there, struct volume **followers, size_t *count, struct error *err)
{
    if (destination_followers(sql, now, to, there, arena, followers, count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!project_volumes_differ(sql, now, there)) {
        return STATUS_OK;
    }

    struct instance placed = *there;
    placed.member = to->leaves ? 0 : there->member;
    if (project_volumes_admit(sql, now, &placed, to->tenant, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return project_volumes_list(sql, now, there, arena, followers, count, err);
}

int destination_compose(struct sql *sql, const struct instance *now, const struct destination *to, struct arena *arena,
                        struct instance *there, struct error *err)
{
    static const Covey__Internal__V1__MoveRequest nothing = COVEY__INTERNAL__V1__MOVE_REQUEST__INIT;
    const Covey__Internal__V1__MoveRequest *more = to->more != NULL ? to->more : &nothing;
    *there = *now;
    if (to->member != 0 && to->member != now->member) {
        there->member = to->member;
        if (name_member(sql, arena, there, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    there->name = to->name != NULL ? to->name : now->name;
    if (to->project != NULL && strcmp(to->project, now->project) != 0) {
        there->project = to->project;
        if (project_id(sql, to->project, &there->project_id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if ((there->project_id != now->project_id || to->more != NULL) &&
        (apply_request(sql, now, more, to->began, arena, there, err) != STATUS_OK ||
         keep_protection(sql, now, there, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    int64_t snapshots = 0;
    if (there->project_id != now->project_id && !more->instance_only &&
        sql_get_int(sql, &snapshots, err, "SELECT count(*) FROM instances_snapshots WHERE instance_id = ?1", "i",
                    now->id) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume *followers = NULL;
    size_t follower_count = 0;
    if (plan_volumes(sql, now, to, arena, there, &followers, &follower_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct admission admission = {.change = "instance move",
                                        .now = now,
                                        .next = there,
                                        .tenant = to->tenant,
                                        .strict = to->strict,
                                        .drops_volatile = !to->asked,
                                        .keeps_ports = to->restored || to->abandoned,
                                        .root_may_move = true,
                                        .snapshots = (size_t)snapshots,
                                        .followers = followers,
                                        .follower_count = follower_count};
    const uint64_t member = there->member;
    there->member = to->leaves ? 0 : member;
    const int status = admission_check(sql, &admission, arena, err);
    there->member = member;
    return status;
}

int destination_plan(struct sql *sql, int64_t instance, const struct destination *to, struct arena *arena,
                     struct change_plan *plan, struct error *err)
{
    struct instance *before = NULL;
    if (instance_load_id(sql, instance, arena, &before, err) != STATUS_OK) {
        return (int)err->code;
    }
    *plan = change_plan_begin(before, arena);
    return destination_compose(sql, plan->before, to, arena, plan->after, err);
}

int destination_store(struct sql *sql, const struct instance *now, const struct instance *there, struct arena *arena,
                      struct error *err)
{
    int status =
        sql_exec(sql, err, "UPDATE instances SET name = ?2, project_id = ?3, storage_pool_id = ?4 WHERE id = ?1",
                 "isii", now->id, there->name, there->project_id, there->pool_id);
    if (status != STATUS_OK) {
        return status == STATUS_ALREADY_EXISTS
                   ? error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s\" already in use", there->name)
                   : status;
    }
    if (there->profile_ids != now->profile_ids) { /* the settings were composed again */
        struct spec own = there->own;
        if (instance_fill_volatile(sql, &own, &there->expanded.devices, arena, err) != STATUS_OK ||
            spec_store(sql, "instance", now->id, &own, arena, err) != STATUS_OK ||
            instance_store_profiles(sql, now, there->profile_ids, there->profile_count, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const bool has_moved = there->member != now->member || project_volumes_differ(sql, now, there);
    if (project_volumes_store(sql, now, there, arena, err) != STATUS_OK ||
        disks_bind(sql, now->id, has_moved, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((there->project_id != now->project_id || there->pool_id != now->pool_id) &&
        saved_state_check_quota(sql, there, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (there->project_id != now->project_id && references_enter_project(sql, now->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool renamed = strcmp(there->name, now->name) != 0 || there->project_id != now->project_id;
    const enum nic_event event = renamed ? NIC_RENAME : there->profile_ids != now->profile_ids ? NIC_CHANGE : NIC_MOVE;
    if (instance_nics_hook(sql, event, now->id, err) != STATUS_OK ||
        warnings_follow(sql, instance_url(arena, "instances", now->project, now->name),
                        instance_url(arena, "instances", there->project, there->name), there->project_id,
                        err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strcmp(there->name, now->name) == 0) {
        return STATUS_OK;
    }
    if (former_names_reserve(sql, now->project_id, now->name, &now->expanded.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings renewed = {0};
    guest_renew_id(&renewed, arena);
    if (config_put(sql, now->id, GUEST_ID_KEY, settings_get(&renewed, GUEST_ID_KEY), err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_defer_template(sql, now->id, "rename", err);
}

static int write_ran(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    buf_puts(result, *(const bool *)ud ? "1" : "0");
    return STATUS_OK;
}

int instance_note_ran(struct op *op, const struct instance *instance, bool runs, bool *ran, struct error *err)
{
    bool wanted = runs || (*ran && power_should_run(instance->power.state));
    struct buf stored = {0};
    const int status = op_write(op, "ran", write_ran, &wanted, &stored, err);
    if (status == STATUS_OK) {
        *ran = runs || (stored.len > 0 && stored.data[0] == '1');
    }
    buf_free(&stored);
    return status;
}
