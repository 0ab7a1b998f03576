/* See retention.h. */
#include "retention.h"

#include "former.h"
#include "server/core/base/keys.h"
#include "server/core/base/local_time.h"
#include "server/core/scheduler/run_queue.h"
#include <string.h>

enum { MS_PER_MINUTE = 60 * 1000 };

/* ---- the keys ---- */

static const char *const keys[] = {"backups.keep", "backups.keep.daily", "backups.keep.weekly", "backups.keep.monthly"};

struct retention retention_override(const struct retention *base, const struct settings *config)
{
    struct retention rule = *base;
    int64_t *const fields[] = {&rule.last, &rule.daily, &rule.weekly, &rule.monthly};
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        const char *value = settings_get(config, keys[i]);
        int64_t number = 0;
        if (value != NULL && parse_i64(value, 0, INT64_MAX, &number) == 0) {
            *fields[i] = number;
        }
    }
    return rule;
}

struct retention retention_of_config(const struct settings *config, const struct key_table *table)
{
    return retention_override(&(struct retention){.last = key_integer(table, "backups.keep", NULL)}, config);
}

bool retention_is_set(const struct settings *config)
{
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        if (settings_get(config, keys[i]) != NULL) {
            return true;
        }
    }
    return false;
}

struct retention retention_of_database(void)
{
    return (struct retention){.last = config_int("backups.database.keep"),
                              .daily = config_int("backups.database.keep.daily"),
                              .weekly = config_int("backups.database.keep.weekly"),
                              .monthly = config_int("backups.database.keep.monthly")};
}

/* Backups of one object, from the newest. */
struct candidates {
    struct retained *times;
    size_t count;
};

static void add_candidate(struct candidates *list, int64_t created_ms, struct arena *arena)
{
    char zone[TIMEZONE_ABBREVIATION_BYTES];
    struct tm local = {0};
    local_time_split(created_ms / 1000, &local, zone);
    list->times = arena_grow(arena, list->times, list->count, sizeof *list->times);
    list->times[list->count++] = (struct retained){.created_ms = created_ms, .east_s = local.tm_gmtoff};
}

/* ---- in a target ---- */

struct users { /* the projects whose instances can attach a project's volumes */
    const char *owner;
    struct arena *arena;
    const char **projects;
    size_t count;
};

static int read_users(struct sql *sql, void *ud, struct error *err)
{
    struct users *in = ud;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT name FROM projects p WHERE name = ?1 OR (?1 = 'default' AND EXISTS (SELECT 1"
                                   " FROM projects_config WHERE project_id = p.id AND key = 'features.storage.volumes'"
                                   " AND lower(value) IN ('false', '0', 'no', 'off')))",
                                   "s", in->owner);
    in->projects = NULL;
    in->count = 0;
    while (sql_next(s)) {
        in->projects = arena_grow(in->arena, in->projects, in->count, sizeof *in->projects);
        in->projects[in->count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

/* Any instance may have attached the volume in the past, so the backups of all that could have are considered. */
static int keep_sets(const struct bucket *bucket, const struct stored_name *volume, const struct candidates *list,
                     struct arena *arena, struct error *err)
{
    struct users users = {.owner = volume->project, .arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_users, &users, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t p = 0; p < users.count; p++) {
        const struct stored_name any = {volume->cluster, STORED_INSTANCE, users.projects[p], "", ""};
        const char *directory = stored_directory(&any, arena); /* ends with the slash of the empty name */
        struct stored *instances = NULL;
        size_t count = 0;
        if (former_list_all(bucket, arena_strndup(arena, directory, strlen(directory) - 1), arena, &instances, &count,
                            err) != STATUS_OK) {
            return (int)err->code;
        }
        int64_t *times = arena_alloc(arena, (count + 1) * sizeof *times);
        for (size_t i = 0; i < count; i++) {
            times[i] = instances[i].name.created_ms;
        }
        retention_keep_sets(times, count, list->times, list->count);
    }
    return STATUS_OK;
}

static bool keeps_all(const struct candidates *list)
{
    for (size_t i = 0; i < list->count; i++) {
        if (!list->times[i].keep) {
            return false;
        }
    }
    return true;
}

struct repetition {
    struct op *op;
    int64_t minute;
};

static int read_repetition(struct sql *sql, void *ud, struct error *err)
{
    struct repetition *in = ud;
    return run_queue_repeated_minute(sql, op_uuid(in->op), &in->minute, err);
}

/* Each attempt of a failing instance stores its volumes again. Those backups replace each other instead of displacing
 * the volume's earlier ones. Sets *since_ms to the time at which they begin; without any, to that of `fresh`. */
static int find_attempts(struct op *op, const struct stored_name *fresh, int64_t *since_ms, struct error *err)
{
    struct repetition in = {.op = op};
    const int status =
        fresh->kind == STORED_VOLUME ? daemon_read(the_daemon, DB_LOCAL, read_repetition, &in, NULL, err) : STATUS_OK;
    const int64_t scheduled_ms = in.minute * MS_PER_MINUTE;
    *since_ms = scheduled_ms > 0 && scheduled_ms < fresh->created_ms ? scheduled_ms : fresh->created_ms;
    return status;
}

int retention_apply(struct op *op, const struct bucket *bucket, const struct stored_name *fresh,
                    const struct retention *keep, struct error *err)
{
    struct arena *arena = op_arena(op);
    struct bucket patient = *bucket;
    struct stored *stored = NULL;
    size_t count = 0;
    int64_t attempts_ms = 0;
    patient.patient = true;
    if (find_attempts(op, fresh, &attempts_ms, err) != STATUS_OK ||
        former_list_all(&patient, stored_directory(fresh, arena), arena, &stored, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct candidates list = {0};
    const struct stored **older = arena_alloc(arena, (count + 1) * sizeof(void *));
    add_candidate(&list, fresh->created_ms, arena);
    /* Newer backups neither count nor are deleted, so two overlapping runs cannot delete each other's. */
    for (size_t i = count; i-- > 0;) {
        if (stored_competes(fresh, &stored[i].name) && stored[i].name.created_ms < attempts_ms) {
            older[list.count] = &stored[i];
            add_candidate(&list, stored[i].name.created_ms, arena);
        }
    }
    retention_select(keep, list.times, list.count);
    for (size_t i = 0; i < count; i++) { /* only an instance's backup can keep those of earlier attempts */
        const struct stored_name *name = &stored[i].name;
        if (stored_competes(fresh, name) && name->created_ms >= attempts_ms && name->created_ms < fresh->created_ms) {
            older[list.count] = &stored[i];
            add_candidate(&list, name->created_ms, arena);
        }
    }
    if (fresh->kind == STORED_VOLUME && !keeps_all(&list) &&
        keep_sets(&patient, fresh, &list, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 1; i < list.count; i++) {
        if (!list.times[i].keep && bucket_delete(&patient, older[i]->key, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- on a member ---- */

int retention_apply_to_rows(struct sql *sql, const struct backup_owner *owner, const struct retention *keep,
                            struct arena *arena, struct error *err)
{
    const struct backup_filter filter = backup_filter_of(owner);
    struct candidates list = {0};
    int64_t *ids = NULL;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT id, creation_date FROM backups WHERE (instance_id = ?1 OR storage_volume_id = ?2)"
                  " AND scheduled = 1 AND operation = '' ORDER BY creation_date DESC, id DESC",
                  "ii", filter.instance, filter.volume);
    while (sql_next(s)) {
        ids = arena_grow(arena, ids, list.count, sizeof *ids);
        ids[list.count] = sql_int(s, 0);
        add_candidate(&list, sql_int(s, 1) / 1000000, arena);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    retention_select(keep, list.times, list.count);
    for (size_t i = 0; i < list.count; i++) {
        if (!list.times[i].keep && backups_drop(sql, &(struct backup_filter){.id = ids[i]}, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
