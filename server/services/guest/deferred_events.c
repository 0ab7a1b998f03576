/* See deferred_events.h. Events lead from the recorded values to the current ones, so after several changes every guest
 * ends with what is stored. */
#include "deferred_events.h"

#include "server/core/scheduler/scheduler.h"
#include "server/services/instances/admission/change_plan.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/run/power.h"
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>

enum {
    STEP_DEFERRED_WORK = 38, /* storage/schema/038_deferred_work.sql */
    SWEEP_MS = 5000,
};

static atomic_int holds;

/* ---- the record: {"config": {KEY: VALUE or null}, "devices": {NAME: OPTIONS or null}} ---- */

/* Records the former state of whatever `listed` has, if the two states differ in it. */
static void add_differences(json_t *record, const struct spec *listed, const struct spec *former,
                            const struct spec *now)
{
    for (size_t i = 0; i < listed->config.count; i++) {
        const char *key = listed->config.items[i].key, *value = settings_get(&former->config, key);
        if (str_prefix(key, "user.") && !str_eq(value, settings_get(&now->config, key))) {
            json_object_set_new(json_object_get(record, "config"), key,
                                value != NULL ? json_string(value) : json_null());
        }
    }
    for (size_t i = 0; i < listed->devices.count; i++) {
        const char *name = listed->devices.items[i].name;
        const struct device_settings *before = devices_find(&former->devices, name),
                                     *after = devices_find(&now->devices, name);
        if (before == NULL || after == NULL || !settings_same(&before->options, &after->options)) {
            json_object_set_new(json_object_get(record, "devices"), name,
                                before != NULL ? guest_device_to_json(before) : json_null());
        }
    }
}

static json_t *new_record(void)
{
    return json_pack("{s:{}, s:{}}", "config", "devices");
}

/* Takes the record. */
static const char *record_text(json_t *record, struct arena *arena)
{
    char *dumped = json_dumps(record, JSON_COMPACT);
    if (dumped == NULL) {
        core_oom();
    }
    const char *text = arena_strdup(arena, dumped);
    free(dumped);
    json_decref(record);
    return text;
}

int deferred_events_store(struct sql *sql, int64_t profile, const struct spec *former, struct error *err)
{
    struct arena arena;
    struct spec now = {0};
    arena_init(&arena);
    int status = spec_load(sql, "profile", profile, &now, &arena, err);
    if (status == STATUS_OK) {
        json_t *record = new_record();
        add_differences(record, former, former, &now);
        add_differences(record, &now, former, &now);
        status = sql_exec(sql, err, "INSERT INTO guest_changes (profile_id, former) VALUES (?1, ?2)", "is", profile,
                          record_text(record, &arena));
    }
    arena_clear(&arena);
    return status;
}

static void undo_change(struct spec *spec, const char *text, struct arena *arena)
{
    json_t *record = json_loads(text, 0, NULL), *value = NULL;
    const char *key = NULL;
    json_object_foreach(json_object_get(record, "config"), key, value)
    {
        settings_set(&spec->config, key, json_string_value(value), arena);
    }
    json_object_foreach(json_object_get(record, "devices"), key, value)
    {
        devices_remove(&spec->devices, key);
    }
    guest_devices_from_json(&spec->devices, json_object_get(record, "devices"), arena);
    json_decref(record);
}

/* ---- emitting ---- */

struct batch {
    struct arena arena;
    int64_t id, last_instance; /* of the oldest record; id is 0 if there is none */
    const char *record;
    struct change_plan users; /* sorted by ID */
    bool has_emitted;
};

static int by_id(const void *a, const void *b)
{
    const struct instance *x = a, *y = b;
    return (x->id > y->id) - (x->id < y->id);
}

static int load_oldest(struct sql *sql, struct batch *batch, struct error *err)
{
    struct arena *arena = &batch->arena;
    struct spec former = {0};
    int64_t profile = 0;
    struct sql_stmt *row =
        sql_query(sql, "SELECT id, last_instance_id, profile_id, former FROM guest_changes ORDER BY id LIMIT 1", "");
    if (sql_next(row)) {
        batch->id = sql_int(row, 0);
        batch->last_instance = sql_int(row, 1);
        profile = sql_int(row, 2);
        batch->record = arena_strdup(arena, sql_text(row, 3));
    }
    const int status = sql_done(row, err);
    if (status != STATUS_OK || batch->id == 0) {
        return status;
    }
    if (spec_load(sql, "profile", profile, &former, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    undo_change(&former, batch->record, arena);
    struct change_plan *users = &batch->users;
    if (change_plan_profile(sql, profile, &former, NULL, arena, users, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (users->count > 0) {
        qsort(users->before, users->count, sizeof *users->before, by_id);
        qsort(users->after, users->count, sizeof *users->after, by_id);
    }
    return STATUS_OK;
}

static void emit_for(const struct batch *batch, size_t index)
{
    const struct instance *after = &batch->users.after[index];
    const struct spec *before = &batch->users.before[index].expanded;
    guest_emit_keys(after->project, after->name, &before->config, &after->expanded.config);
    guest_emit_devices(after->project, after->name, &before->devices, &after->expanded.devices);
}

/* The key or the device of this name alone, borrowed from `spec`. */
static struct spec part_of(const struct spec *spec, bool is_device, const char *name, struct arena *arena)
{
    struct spec part = {0};
    if (is_device) {
        part.devices.items = devices_find(&spec->devices, name);
        part.devices.count = part.devices.items != NULL;
    } else {
        const struct setting one = {name, settings_get(&spec->config, name)};
        part.config = (struct settings){arena_memdup(arena, &one, sizeof one), one.value != NULL};
    }
    return part;
}

/* The events of one guest exceed a write. The record keeps the keys and devices whose events fit, at least one, and a
 * new record gets the others. Sets *split unless there are no others. */
static int split_record(struct sql *sql, struct batch *batch, size_t index, bool *split, struct error *err)
{
    static const char *const sections[] = {"config", "devices"};
    json_t *record = json_loads(batch->record, 0, NULL), *kept = new_record(), *rest = new_record(), *value = NULL;
    const char *name = NULL;
    size_t bytes = 0;
    for (size_t i = 0; i < countof(sections); i++) {
        json_object_foreach(json_object_get(record, sections[i]), name, value)
        {
            const struct spec before = part_of(&batch->users.before[index].expanded, i == 1, name, &batch->arena),
                              after = part_of(&batch->users.after[index].expanded, i == 1, name, &batch->arena);
            const size_t own = guest_events_bytes(&before, &after);
            *split = *split || (bytes > 0 && own > 0 && bytes + own > GUEST_WRITE_BYTES_MAX);
            bytes += own;
            json_object_set(json_object_get(*split ? rest : kept, sections[i]), name, value);
        }
    }
    json_decref(record);
    const char *kept_text = record_text(kept, &batch->arena), *rest_text = record_text(rest, &batch->arena);
    if (!*split) {
        return STATUS_OK;
    }
    if (sql_exec(sql, err, "UPDATE guest_changes SET former = ?2 WHERE id = ?1", "is", batch->id, kept_text) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO guest_changes (profile_id, former, last_instance_id)"
                    " SELECT profile_id, ?2, last_instance_id FROM guest_changes WHERE id = ?1",
                    "is", batch->id, rest_text);
}

static int write_batch(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct batch *batch = ud;
    size_t bytes = 0;
    if (load_oldest(sql, batch, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < batch->users.count; i++) {
        const struct instance *after = &batch->users.after[i];
        struct power power;
        if (after->id <= batch->last_instance) {
            continue;
        }
        if (power_read(sql, after->id, &batch->arena, &power, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!power_should_run(power.state) && !power_awaits_exit(power.state)) {
            continue;
        }
        const size_t own = guest_events_bytes(&batch->users.before[i].expanded, &after->expanded);
        if (bytes > 0 && bytes + own > GUEST_WRITE_BYTES_MAX) {
            return sql_exec(sql, err, "UPDATE guest_changes SET last_instance_id = ?2 WHERE id = ?1", "ii", batch->id,
                            after->id - 1);
        }
        bool split = false;
        const int status = own > GUEST_WRITE_BYTES_MAX ? split_record(sql, batch, i, &split, err) : STATUS_OK;
        if (status != STATUS_OK || split) {
            return status;
        }
        bytes += own;
        emit_for(batch, i);
        batch->has_emitted = true;
    }
    return sql_exec(sql, err, "DELETE FROM guest_changes WHERE id = ?1", "i", batch->id);
}

static int count_records(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err, "SELECT count(*) FROM guest_changes", "");
}

static int emit_locked(struct error *err)
{
    int64_t records = 0;
    int status = daemon_read(the_daemon, DB_LOCAL, count_records, &records, NULL, err);
    for (bool more = records > 0; more && status == STATUS_OK;) {
        struct batch batch = {0};
        arena_init(&batch.arena);
        status = daemon_write(the_daemon, NULL, write_batch, &batch, NULL, NULL, NULL, err);
        more = batch.id != 0;
        arena_clear(&batch.arena);
        if (batch.has_emitted) {
            crash_point("guest-events:emitted");
        }
    }
    return status;
}

int deferred_events_emit(struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* one thread works on the oldest record */
    pthread_mutex_lock(&lock);
    const int status = emit_locked(err);
    pthread_mutex_unlock(&lock);
    return status;
}

void deferred_events_hold(bool hold)
{
    atomic_fetch_add(&holds, hold ? 1 : -1);
}

static void emit_left_over(void)
{
    struct error err = ERROR_INIT;
    if (atomic_load(&holds) == 0 && deferred_events_emit(&err) != STATUS_OK) {
        scheduler_fail(&err);
    }
}

void deferred_events_register(void)
{
    static const struct scheduler_job job = {
        .name = "guest.events", .interval_ms = SWEEP_MS, .run = emit_left_over, .settles = true};
    scheduler_add(&job);
}
