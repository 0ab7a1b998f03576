/* See start.h. */
#include "start.h"

#include "delivery.h"
#include "items.h"
#include "pending.h"
#include "server/model/instances/limit_groups.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include <jansson.h>

/* Each step keeps more items as they were. A start is the chance of those that failed because the instance ran. */
enum fallback { KEEPS_NOTHING, KEEPS_FAILED_DEVICES, KEEPS_FAILED_ITEMS, KEEPS_ALL_ITEMS };

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;

/* The host checks the stored size against the files, and starts the instance in any case. */
static void use_stored_size(struct start_attempt *attempt)
{
    const struct spec *stored = &attempt->stored->expanded;
    struct arena *arena = attempt->arena;
    if (pending_kept_size(attempt->stored, stored) != NULL) {
        attempt->spec = arena_memdup(arena, attempt->spec, sizeof *attempt->spec);
        pending_set_spec_size(attempt->spec, pending_value(stored, CHANGE_SIZE, CHANGE_SIZE_NAME, arena), arena);
    }
}

struct start_attempt start_attempt_first(const struct instance *instance, InstanceSpec *spec, struct arena *arena)
{
    struct start_attempt attempt = {.instance = instance, .spec = spec, .stored = instance, .arena = arena};
    use_stored_size(&attempt);
    return attempt;
}

/* ---- the configuration of a further attempt ---- */

/* A device that was removed never comes back. */
static bool is_kept(const struct pending_item *item, const struct instance *stored, enum fallback fallback)
{
    const bool has_failed = !str_empty(item->error) && !item->needs_stop;
    if (item->in_effect == NULL || !pending_item_is_open(item, CHANGE_LIMITS | CHANGE_DEVICES, &stored->expanded)) {
        return false;
    }
    if (item->part == CHANGE_DEVICES) {
        return devices_find(&stored->expanded.devices, item->name) != NULL &&
               (has_failed || fallback == KEEPS_ALL_ITEMS);
    }
    return limit_group_of(item->name) != LIMIT_GROUPS &&
           (fallback == KEEPS_ALL_ITEMS || (has_failed && fallback == KEEPS_FAILED_ITEMS));
}

static struct settings former_options(const struct pending_item *item, const struct instance *stored,
                                      struct arena *arena)
{
    const struct device_settings *root = root_device(&stored->expanded.devices);
    json_auto_t *former = json_loads(item->in_effect, 0, NULL);
    struct settings options = {0};
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach(former, key, value)
    {
        settings_set(&options, key, json_string_value(value), arena);
    }
    if (root != NULL && str_eq(root->name, item->name)) {
        settings_set(&options, "size", settings_get(&root->options, "size"), arena);
    }
    return options;
}

static struct instance copy_instance(const struct instance *instance, struct arena *arena)
{
    struct instance copy = *instance;
    copy.own = copy.expanded = (struct spec){0};
    spec_overlay(&copy.own, &instance->own, arena);
    spec_overlay(&copy.expanded, &instance->expanded, arena);
    return copy;
}

/* Another instance may have taken the former address or volume, or the project may forbid the device by now. */
static bool is_admitted(struct sql *sql, const struct instance *stored, const struct device_settings *former,
                        struct arena *arena)
{
    struct instance next = copy_instance(stored, arena);
    *devices_add(&next.own.devices, former->name, arena) = *former;
    const struct admission admission = {.change = "instance update", .now = stored, .next = &next};
    return admission_check(sql, &admission, arena, ERROR_IGNORED) == STATUS_OK;
}

/* The address of a proxy without its ports. */
static const char *listen_host(const char *listen, struct arena *arena)
{
    const char *ports = listen != NULL ? strrchr(listen, ':') : NULL;
    return ports != NULL ? arena_strndup(arena, listen, (size_t)(ports - listen)) : "";
}

/* Whether the stored device may give less access than its former options did. */
static bool may_restrict(const struct settings *stored, const struct settings *former, struct arena *arena)
{
    for (size_t i = 0; i < stored->count; i++) {
        const struct setting *option = &stored->items[i];
        const bool restricts =
            str_prefix(option->key, "security.") || words_contain("readonly connected attached", option->key);
        if (restricts && !str_eq(option->value, settings_get(former, option->key))) {
            return true;
        }
    }
    return !str_eq(listen_host(settings_get(stored, "listen"), arena),
                   listen_host(settings_get(former, "listen"), arena));
}

/* The name of a former disk's volume may have passed to another one. */
static bool bind_former(struct sql *sql, const struct instance *stored, struct device_settings *former,
                        struct arena *arena)
{
    int64_t volume = 0;
    if (volume_of_device(former, arena) == NULL) {
        return true;
    }
    if (sql_get_int(sql, &volume, ERROR_IGNORED,
                    "SELECT coalesce(storage_volume_id, 0) FROM instances_pending_items"
                    " WHERE instance_id = ?1 AND part = ?2 AND name = ?3",
                    "iis", stored->id, (int64_t)CHANGE_DEVICES, former->name) != STATUS_OK ||
        disk_follow_volume(sql, former, volume, arena, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    return disk_volume(former) != DISK_GONE;
}

/* Returns false if the item cannot have its former value. */
static bool keep_item(struct sql *sql, const struct pending_item *item, const struct start_attempt *attempt,
                      struct spec *expanded)
{
    const struct instance *stored = attempt->stored;
    struct arena *arena = attempt->arena;
    if (item->part == CHANGE_LIMITS) {
        settings_set(&expanded->config, item->name, item->in_effect, arena);
        return true;
    }
    if (str_empty(item->in_effect)) {
        devices_remove(&expanded->devices, item->name);
        return true;
    }
    struct device_settings former = {.name = item->name, .options = former_options(item, stored, arena)};
    const struct device_settings *wanted = devices_find(&stored->expanded.devices, item->name);
    if (!attempt->is_running && may_restrict(&wanted->options, &former.options, arena)) {
        return false;
    }
    if (!bind_former(sql, stored, &former, arena) || !is_admitted(sql, stored, &former, arena)) {
        return false;
    }
    *devices_add(&expanded->devices, item->name, arena) = former;
    return true;
}

/* The caller of the start may have added keys and fields to its specification. */
static InstanceSpec *merge_specs(const InstanceSpec *requested, const InstanceSpec *kept, const struct instance *former,
                                 struct arena *arena)
{
    InstanceSpec *spec = arena_memdup(arena, requested, sizeof *requested);
    struct settings config = {0};
    settings_from_map(&config, requested->config, requested->n_config, arena);
    for (size_t i = 0; i < former->pending_items.count; i++) {
        const struct pending_item *item = &former->pending_items.items[i];
        if (item->part == CHANGE_LIMITS) {
            settings_set(&config, item->name, settings_get(&former->expanded.config, item->name), arena);
        }
    }
    spec->config =
        settings_to_map(&config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    spec->devices = kept->devices;
    spec->n_devices = kept->n_devices;
    spec->volumes = kept->volumes;
    spec->n_volumes = kept->n_volumes;
    spec->ovn_nics = kept->ovn_nics;
    spec->n_ovn_nics = kept->n_ovn_nics;
    spec->named_addresses = kept->named_addresses;
    spec->n_named_addresses = kept->n_named_addresses;
    return spec;
}

static int read_fallback(struct sql *sql, void *ud, struct error *err)
{
    struct start_attempt *attempt = ud;
    struct arena *arena = attempt->arena;
    struct instance *former = arena_alloc(arena, sizeof *former);
    InstanceSpec *spec = NULL;
    *former = copy_instance(attempt->stored, arena);
    if (pending_items_load(sql, former->id, arena, &former->pending_items, err) != STATUS_OK) {
        return (int)err->code;
    }
    attempt->kept = "";
    attempt->kept_count = 0;
    for (size_t i = 0; i < former->pending_items.count; i++) {
        const struct pending_item *item = &former->pending_items.items[i];
        if (is_kept(item, attempt->stored, (enum fallback)attempt->fallback) &&
            keep_item(sql, item, attempt, &former->expanded)) {
            attempt->kept = arena_printf(arena, "%s%s%s", attempt->kept, attempt->kept_count++ > 0 ? ", " : "",
                                         pending_item_title(item, arena));
        }
    }
    if (attempt->kept_count == 0) {
        return STATUS_OK;
    }
    if (instance_agent_spec(sql, former, arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    attempt->instance = former;
    attempt->spec = merge_specs(attempt->spec, spec, former, arena);
    return STATUS_OK;
}

bool start_attempt_next(struct start_attempt *attempt, const struct error *why)
{
    if (why->not_leader || apply__is_temporary(why) || why->code == STATUS_ABORTED || why->cause == CAUSE_RUNNING) {
        return false;
    }
    while (attempt->fallback < KEEPS_ALL_ITEMS) {
        attempt->fallback++;
        struct start_attempt next = *attempt;
        if (daemon_read(the_daemon, DB_LOCAL, read_fallback, &next, NULL, ERROR_IGNORED) != STATUS_OK) {
            return false; /* the start fails with its own error */
        }
        if (next.kept_count > attempt->kept_count) {
            *attempt = next;
            use_stored_size(attempt);
            return true;
        }
    }
    return false;
}

/* ---- live moves ---- */

int start_keep_all(struct sql *sql, const struct instance *instance, InstanceSpec *spec, struct arena *arena,
                   struct error *err)
{
    struct start_attempt attempt = {.instance = instance,
                                    .spec = spec,
                                    .stored = instance,
                                    .arena = arena,
                                    .fallback = KEEPS_ALL_ITEMS,
                                    .is_running = true};
    if (instance->pending_items.count == 0) {
        return STATUS_OK;
    }
    if (read_fallback(sql, &attempt, err) != STATUS_OK) {
        return (int)err->code;
    }
    *spec = *attempt.spec;
    return STATUS_OK;
}

struct question {
    int64_t instance;
    struct arena *arena;
    bool can_keep;
};

static int read_can_keep(struct sql *sql, void *ud, struct error *err)
{
    struct question *in = ud;
    struct instance *now = NULL;
    if (instance_load_id(sql, in->instance, in->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->can_keep = !str_empty(items__errors(&now->pending_items, CHANGE_DEVICES, in->arena));
    for (size_t i = 0; i < now->pending_items.count && in->can_keep; i++) {
        const struct pending_item *item = &now->pending_items.items[i];
        in->can_keep = !pending_item_is_open(item, CHANGE_DEVICES, &now->expanded) ||
                       (item->in_effect != NULL && str_empty(item->in_effect));
    }
    return STATUS_OK;
}

bool start_can_keep_devices(int64_t instance, struct arena *arena)
{
    struct question in = {.instance = instance, .arena = arena};
    return daemon_read(the_daemon, DB_LOCAL, read_can_keep, &in, NULL, ERROR_IGNORED) == STATUS_OK && in.can_keep;
}

/* ---- the record ---- */

int start_record_items(struct sql *sql, const struct instance *started, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct pending_items before;
    struct pending pending;
    struct instance *now = NULL;
    arena_init(&arena);
    if (pending_items_load(sql, started->id, &arena, &before, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (before.count == 0) {
        return STATUS_OK;
    }
    if (instance_load_id(sql, started->id, &arena, &now, err) != STATUS_OK ||
        pending_read(sql, started->id, &arena, &pending, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct item_outcome outcome = {.given = &started->expanded, .parts = CHANGE_LIMITS | CHANGE_DEVICES};
    const struct pending_items after = items__after(&before, &outcome, &now->expanded, &arena);
    unsigned lacking = 0;
    for (size_t i = 0; i < after.count; i++) {
        lacking |= after.items[i].part & outcome.parts;
    }
    pending.known_devices = ""; /* the new guest knows those of its start */
    pending.error = items__errors(&after, pending.parts | lacking, &arena);
    if (items__replace(sql, started->id, &before, &after, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pending_raise(sql, &pending, lacking, &started->expanded.devices, &arena, err);
}
