/* See retention.h. */
#include "retention.h"

#include "former.h"
#include "server/core/base/keys.h"
#include "server/core/base/local_time.h"
#include "server/core/base/project.h"
#include "server/core/scheduler/run_queue.h"
#include "stored.h"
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

/* Any instance may have attached the volume in the past. The volumes of the default project can also have been used by
 * other projects, which may have been deleted or reconfigured since. */
static int keep_sets(const struct bucket *bucket, const struct stored_name *volume, const struct candidates *list,
                     struct arena *arena, struct error *err)
{
    const bool shared = str_eq(volume->project, default_project);
    const struct stored_name any = {volume->cluster, STORED_INSTANCE, shared ? "" : volume->project, "", ""};
    const char *directory = stored_directory(&any, arena); /* each empty name adds a slash */
    const char *prefix = arena_strndup(arena, directory, strlen(directory) - (shared ? 2 : 1));
    struct stored *instances = NULL;
    size_t count = 0;
    if (former_list_all(bucket, prefix, arena, &instances, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t *times = arena_alloc(arena, (count + 1) * sizeof *times);
    for (size_t i = 0; i < count; i++) {
        times[i] = instances[i].name.created_ms;
    }
    retention_keep_sets(times, count, list->times, list->count);
    return STATUS_OK;
}

struct origin {
    const struct stored_name *name;
    int64_t created_ns;
};

static int read_origin(struct sql *sql, void *ud, struct error *err)
{
    struct origin *in = ud;
    return sql_get_int(sql, &in->created_ns, err,
                       in->name->kind == STORED_INSTANCE ? "SELECT creation_date FROM instances WHERE id = ?1"
                                                         : "SELECT creation_date FROM storage_volumes WHERE id = ?1",
                       "i", in->name->id);
}

/* A server from the same disk image has the cluster's former ID too, and may have used the same name and row ID. Such a
 * backup is therefore deleted only if its index shows that it is of the object. That of a database has no index. */
static bool is_own(const struct bucket *bucket, const struct stored_name *fresh, const struct stored *backup,
                   struct arena *arena)
{
    struct origin object = {.name = fresh};
    json_t *index = NULL;
    if (str_eq(backup->name.cluster, fresh->cluster)) {
        return true;
    }
    const bool same = fresh->kind != STORED_DATABASE &&
                      daemon_read(the_daemon, DB_LOCAL, read_origin, &object, NULL, ERROR_IGNORED) == STATUS_OK &&
                      stored_read_index(bucket, backup, arena, &index, ERROR_IGNORED) == STATUS_OK &&
                      stored_origin_ns(index) == object.created_ns;
    json_decref(index);
    return same;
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
        if (!list.times[i].keep && is_own(&patient, fresh, older[i], arena) &&
            bucket_delete_backup(&patient, older[i], arena, err) != STATUS_OK) {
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
