/* See pending.h. */
#include "pending.h"

#include "reservations.h"
#include "server/services/instances/guest/guest_changes.h"
#include <stdlib.h>
#include <string.h>

int pending_read(struct sql *sql, int64_t instance, struct arena *arena, struct pending *out, struct error *err)
{
    *out = (struct pending){.instance = instance, .known_devices = "", .error = ""};
    struct sql_stmt *row =
        sql_query(sql, "SELECT generation, known_devices, error, parts FROM instances_changes WHERE instance_id = ?1",
                  "i", instance);
    if (sql_next(row)) {
        out->generation = sql_int(row, 0);
        out->known_devices = arena_strdup(arena, sql_text(row, 1));
        out->error = arena_strdup(arena, sql_text(row, 2));
        out->parts = (unsigned)sql_int(row, 3);
    }
    return sql_done(row, err);
}

static const char *dump_json(const json_t *value, struct arena *arena)
{
    AUTO(free_memory) char *text = json_dumps(value, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    return arena_strdup(arena, text);
}

static int store(struct sql *sql, struct pending *pending, struct error *err)
{
    if ((pending->parts & CHANGE_SIZE) == 0) {
        pending->parts &= ~(unsigned)CHANGE_SHRINK;
    }
    if ((pending->parts & CHANGE_DEVICES) == 0) {
        pending->parts &= ~(unsigned)CHANGE_GUEST_SOCKET;
        pending->known_devices = "";
    }
    return sql_exec(sql, err,
                    "INSERT INTO instances_changes (instance_id, generation, parts, known_devices, error)"
                    " VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT (instance_id) DO UPDATE SET generation = ?2, parts = ?3,"
                    " known_devices = ?4, error = ?5, applied_generation = iif(?3 = 0, ?2, applied_generation)",
                    "iiiss", pending->instance, pending->generation, (int64_t)pending->parts, pending->known_devices,
                    pending->parts != 0 ? pending->error : "");
}

static const char *dump_devices(const struct device_set *devices, struct arena *arena)
{
    json_auto_t *all = json_object();
    for (size_t i = 0; i < devices->count; i++) {
        json_object_set_new(all, devices->items[i].name, guest_device_to_json(&devices->items[i]));
    }
    return dump_json(all, arena);
}

int pending_raise(struct sql *sql, struct pending *pending, unsigned parts, const struct device_set *known,
                  struct arena *arena, struct error *err)
{
    if (known != NULL && (parts & CHANGE_DEVICES) != 0 && str_empty(pending->known_devices)) {
        pending->known_devices = dump_devices(known, arena);
    }
    pending->generation++;
    pending->parts |= parts;
    return store(sql, pending, err);
}

int pending_add(struct sql *sql, int64_t instance, unsigned parts, const struct device_set *known, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct pending pending;
    arena_init(&arena);
    if (pending_read(sql, instance, &arena, &pending, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pending_raise(sql, &pending, parts, known, &arena, err);
}

int pending_add_change(struct sql *sql, int64_t instance, const struct spec *before, const struct spec *after,
                       unsigned parts, bool emits, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct pending pending;
    arena_init(&arena);
    if (pending_read(sql, instance, &arena, &pending, err) != STATUS_OK ||
        pending_raise(sql, &pending, parts, emits ? &before->devices : NULL, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct stored_change change = {before, after, emits ? parts : parts & ~(unsigned)CHANGE_DEVICES,
                                         pending.generation};
    return items__record_change(sql, instance, &change, &arena, err);
}

int pending_add_missed(struct sql *sql, const struct instance *before, struct instance *after, struct error *err)
{
    static const char key[] = "security.devlxd";
    if (!str_eq(settings_get(&before->expanded.config, key), settings_get(&after->expanded.config, key)) &&
        pending_add(sql, before->id, CHANGE_DEVICES | CHANGE_GUEST_SOCKET, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reservations_add(sql, before, after, err);
}

int pending_add_all_limits(struct sql *sql, struct error *err)
{
    return sql_exec(sql, err, PENDING_ADD_ALL_LIMITS, "");
}

/* ---- the results of passes ---- */

struct guest_view {
    struct device_set before, after;
};

/* Returns whether the guest has devices to learn of. It keeps what it knows of those that are left. */
static bool view_devices(const struct pending *pending, const struct pending_result *result, struct guest_view *out,
                         struct arena *arena)
{
    const struct item_outcome *outcome = &result->items;
    json_auto_t *known = json_loads(pending->known_devices, 0, NULL);
    *out = (struct guest_view){0};
    if (known == NULL || ((result->parts | outcome->parts) & CHANGE_DEVICES) == 0) {
        return false;
    }
    guest_devices_from_json(&out->before, known, arena);
    for (size_t i = 0; i < outcome->given->devices.count; i++) {
        const struct device_settings *device = &outcome->given->devices.items[i];
        devices_add(&out->after, device->name, arena)->options = device->options;
    }
    for (const struct left_item *left = outcome->left; left < outcome->left + outcome->left_count; left++) {
        const struct device_settings *former = devices_find(&out->before, left->name);
        if (left->part == CHANGE_DEVICES && former != NULL) {
            devices_add(&out->after, left->name, arena)->options = former->options;
        } else if (left->part == CHANGE_DEVICES) {
            devices_remove(&out->after, left->name);
        }
    }
    return !devices_same(&out->before, &out->after);
}

static const char *error_after(const struct pending *pending, const struct pending_items *items,
                               const struct pending_result *result, struct arena *arena)
{
    const char *errors = items__errors(items, pending->parts & ~result->parts, arena);
    if (result->error != NULL && strstr(errors, result->error) == NULL) {
        return str_empty(errors) ? result->error : arena_printf(arena, "%s; %s", result->error, errors);
    }
    return str_empty(errors) ? pending->error : errors;
}

bool pending_result_is_new(const struct pending *pending, const struct instance *instance,
                           const struct pending_result *result, struct arena *arena)
{
    const struct pending_items *before = &instance->pending_items;
    const struct pending_items after = items__after(before, &result->items, &instance->expanded, arena);
    struct guest_view guest;
    return result->parts != 0 || view_devices(pending, result, &guest, arena) || !items__same(before, &after) ||
           !str_eq(pending->error, error_after(pending, &after, result, arena));
}

int pending_record(struct sql *sql, const struct instance *instance, const struct pending_result *result,
                   struct arena *arena, struct error *err)
{
    struct pending now;
    struct pending_items before;
    struct instance *changed = NULL;
    struct guest_view guest;
    if (pending_read(sql, instance->id, arena, &now, err) != STATUS_OK ||
        pending_items_load(sql, instance->id, arena, &before, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_current = now.generation == result->items.generation;
    if (!is_current && before.count == 0) {
        return STATUS_OK;
    }
    if (!is_current && instance_load_id(sql, instance->id, arena, &changed, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct pending_items after =
        items__after(&before, &result->items, is_current ? &instance->expanded : &changed->expanded, arena);
    if (items__replace(sql, instance->id, &before, &after, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_current) {
        return STATUS_OK;
    }
    if (((result->parts | result->items.parts) & CHANGE_DEVICES) != 0 &&
        reservations__release(sql, instance->id, &result->items, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (view_devices(&now, result, &guest, arena)) {
        guest_emit_devices(instance->project, instance->name, &guest.before, &guest.after);
        now.known_devices = dump_devices(&guest.after, arena);
    }
    now.error = error_after(&now, &after, result, arena);
    now.parts &= ~result->parts;
    return store(sql, &now, err);
}

struct sql_stmt *pending_query_all(struct sql *sql)
{
    return sql_query(sql,
                     "SELECT i.id, i.node_id, c.generation, c.error, p.name, i.name"
                     " FROM instances_changes c INDEXED BY instances_changes_pending"
                     " CROSS JOIN instances i ON i.id = c.instance_id"
                     " CROSS JOIN projects p ON p.id = i.project_id"
                     " WHERE c.parts <> 0 AND i.phase = ?1 ORDER BY c.instance_id",
                     "i", (int64_t)PHASE_CREATED);
}
