/* See retention.h. */
#include "retention.h"

#include "listing.h"
#include "proto/core/time_units.h"
#include "server/core/base/keys.h"
#include "server/core/base/local_time.h"
#include "server/core/base/project.h"
#include "server/core/scheduler/run_queue.h"
#include "server/model/backups/consistency.h"
#include "server/model/storage/storage_keys.h"
#include "server/model/storage/volume_contents.h"
#include "stored.h"
#include "superseded.h"
#include <stdcountof.h>
#include <string.h>

enum {
    MS_PER_MINUTE = 60 * 1000,
};

/* ---- the keys ---- */

static const char *const keys[] = {"backups.keep", "backups.keep.daily", "backups.keep.weekly", "backups.keep.monthly"};

struct retention retention_override(const struct retention *base, const struct settings *config)
{
    struct retention rule = *base;
    int64_t *const fields[] = {&rule.last, &rule.daily, &rule.weekly, &rule.monthly};
    for (size_t i = 0; i < countof(keys); i++) {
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
    for (size_t i = 0; i < countof(keys); i++) {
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

bool retention_keeps_contents(const struct backup_owner *owner)
{
    const struct settings *config = owner->volume != NULL ? &owner->volume->config : &owner->instance->expanded.config;
    return key_bool(owner->volume != NULL ? &volume_keys : &instance_keys, KEEP_LAST_CONTENTS_KEY,
                    settings_get(config, KEEP_LAST_CONTENTS_KEY));
}

static int64_t east_s(int64_t unix_ms)
{
    char zone[TIMEZONE_ABBREVIATION_BYTES];
    struct tm local = {0};
    local_time_split(unix_ms / 1000, &local, zone);
    return local.tm_gmtoff;
}

/* ---- in a target ---- */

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
    if (str_prefix(backup->key, arena_printf(arena, "%s/", fresh->cluster))) {
        return true;
    }
    const bool same = fresh->kind != STORED_DATABASE &&
                      daemon_read(the_daemon, DB_LOCAL, read_origin, &object, NULL, ERROR_IGNORED) == STATUS_OK &&
                      stored_read_index(bucket, backup, arena, &index, ERROR_IGNORED) == STATUS_OK &&
                      stored_origin_ns(index) == object.created_ns;
    json_decref(index);
    return same;
}

struct pruning {
    struct op *op;
    const struct retention_task *tasks;
    size_t count;
    struct listing listing;
    bool lists_users;        /* the listing has all instances whose sets can have the volumes */
    int64_t repeated_minute; /* the scheduled time of a backup that is being repeated, or 0 */
    int64_t *running_ms;
    size_t running_count;
};

/* This precedes the lists, so a set that is not running any more has its instance in them. */
static int read_running(struct sql *sql, void *ud, struct error *err)
{
    struct pruning *in = ud;
    struct sql_stmt *s =
        sql_query(sql, "SELECT creation_date FROM backups WHERE operation <> '' AND instance_id IS NOT NULL", "");
    while (sql_next(s)) {
        in->running_ms = arena_grow(in->listing.arena, in->running_ms, in->running_count, sizeof *in->running_ms);
        in->running_ms[in->running_count++] = sql_int(s, 0) / NS_PER_MS;
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run_queue_repeated_minute(sql, op_uuid(in->op), &in->repeated_minute, err);
}

static void expire(const struct pruning *in, const struct retention_task *task, const struct backup_catalog *catalog)
{
    const struct catalog_rule rule = {.fresh = stored_key(task->fresh, in->listing.arena),
                                      .keep = task->keep,
                                      .attempts_ms =
                                          task->fresh->kind == STORED_VOLUME ? in->repeated_minute * MS_PER_MINUTE : 0,
                                      .running_ms = in->running_ms,
                                      .running_count = in->running_count,
                                      .east_s = east_s};
    catalog_expire(catalog, &rule, in->listing.arena);
}

/* What the directories of the tasks alone cannot decide. */
struct doubts {
    bool deletes;
    bool needs_volumes;   /* a set has volumes in other directories, or has lost them */
    bool needs_instances; /* a volume's backup may belong to the set of another instance */
};

static struct doubts find_doubts(const struct pruning *in)
{
    const struct backup_catalog catalog = listing_preview(&in->listing);
    struct doubts doubts = {0};
    for (size_t i = 0; i < in->count; i++) {
        expire(in, &in->tasks[i], &catalog);
    }
    for (const struct stored *one = catalog.backups; one < catalog.backups + catalog.count; one++) {
        doubts.deletes |= one->is_expired;
        doubts.needs_volumes |= one->name.scheduled && catalog_missing_volumes(one) > 0;
        doubts.needs_instances |= one->is_expired && one->name.kind == STORED_VOLUME && one->instance == NULL;
    }
    return doubts;
}

/* Any instance may have attached a volume in the past. The volumes of the default project can also have been used by
 * other projects, which may have been deleted or reconfigured since. The last task is that of a volume. */
static const char *prefix_of_users(const struct pruning *in)
{
    const struct stored_name *volume = in->tasks[in->count - 1].fresh;
    const bool shared = str_eq(volume->project, default_project);
    const struct stored_name any = {volume->cluster, STORED_INSTANCE, shared ? "" : volume->project, "", ""};
    const char *directory = stored_directory(&any, in->listing.arena); /* each empty name adds a slash */
    return arena_strndup(in->listing.arena, directory, strlen(directory) - (shared ? 2 : 1));
}

/* Lists no more than the decision needs. */
static int list_for_tasks(struct pruning *in, bool *may_delete, struct error *err)
{
    for (size_t i = 0; i < in->count; i++) {
        if (listing_add(&in->listing, stored_directory(in->tasks[i].fresh, in->listing.arena), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const struct doubts doubts = find_doubts(in);
    *may_delete = doubts.deletes || doubts.needs_volumes;
    in->lists_users = doubts.needs_volumes || doubts.needs_instances;
    if (doubts.needs_volumes) {
        return listing_add_own(&in->listing, err);
    }
    return doubts.needs_instances ? listing_add(&in->listing, prefix_of_users(in), err) : STATUS_OK;
}

static int delete_expired(const struct pruning *in, const struct retention_task *task,
                          const struct backup_catalog *catalog, struct error *err)
{
    struct stored **history = NULL;
    const size_t count = catalog_history(catalog, task->fresh, &history);
    for (size_t i = 0; i < count; i++) {
        struct stored *one = history[i];
        const bool may_have_set = one->name.kind == STORED_VOLUME && one->instance == NULL && !in->lists_users;
        if (one->is_expired && (may_have_set || !is_own(in->listing.bucket, task->fresh, one, in->listing.arena))) {
            one->is_expired = false;
        }
        if (one->is_expired && in->listing.obstacle != NULL) { /* the backups that would stay may be damaged */
            return error_set(err, STATUS_FAILED_PRECONDITION, "%s", in->listing.obstacle);
        }
        if (one->is_expired && bucket_delete_backup(in->listing.bucket, one, in->listing.arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The catalog stays empty if nothing can expire. */
static int read_own_catalog(struct pruning *in, struct backup_catalog *catalog, struct error *err)
{
    bool may_delete = false;
    if (list_for_tasks(in, &may_delete, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (may_delete) {
        *catalog = listing_finish(&in->listing);
    }
    return STATUS_OK;
}

/* Superseded backups can be anywhere in the target. */
static int read_adopted_catalog(struct pruning *in, struct backup_catalog *catalog, struct error *err)
{
    struct stored_name *heirs = arena_alloc(in->listing.arena, in->count * sizeof *heirs);
    struct superseded_survey survey;
    for (size_t i = 0; i < in->count; i++) {
        heirs[i] = *in->tasks[i].fresh;
    }
    if (superseded_survey(in->listing.bucket, heirs, in->count, in->listing.arena, &survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->lists_users = true;
    in->listing.obstacle = survey.obstacle;
    *catalog = survey.adopted;
    return STATUS_OK;
}

static int prune(struct pruning *in, struct error *err)
{
    struct backup_catalog catalog = {0};
    if (daemon_read(the_daemon, DB_LOCAL, read_running, in, NULL, err) != STATUS_OK ||
        (in->listing.bucket->expires_superseded ? read_adopted_catalog : read_own_catalog)(in, &catalog, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->count && catalog.count > 0; i++) {
        expire(in, &in->tasks[i], &catalog);
        if (delete_expired(in, &in->tasks[i], &catalog, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int retention_apply(struct op *op, const struct bucket *bucket, const struct retention_task *tasks, size_t count,
                    struct error *err)
{
    struct arena arena;
    struct bucket patient = *bucket;
    struct pruning in = {.op = op, .tasks = tasks, .count = count, .listing = {.bucket = &patient, .arena = &arena}};
    if (count == 0) {
        return STATUS_OK;
    }
    patient.patient = true;
    arena_init(&arena);
    const int status = prune(&in, err);
    arena_clear(&arena);
    return status;
}

/* ---- on a member ---- */

/* A row's ID is its order. */
static struct backup_catalog build_of_rows(const struct backup *rows, size_t count, const char *name,
                                           bool keeps_contents, struct arena *arena)
{
    struct stored *backups = arena_alloc(arena, (count + 1) * sizeof *backups);
    bool had_contents = false;
    int64_t last_empty = 0;
    for (size_t i = 0; i < count; i++) {
        last_empty = rows[i].contents == CONTENTS_EMPTY && rows[i].id > last_empty ? rows[i].id : last_empty;
        had_contents = had_contents || rows[i].contents == CONTENTS_PRESENT;
    }
    for (size_t i = 0; i < count; i++) {
        const struct backup *row = &rows[i];
        const bool empty = row->contents == CONTENTS_EMPTY;
        /* A backup that expires must not be the only one that is held for its contents. */
        const bool is_passing = !empty && row->expires_ns > 0 && row->id < last_empty;
        backups[i] = (struct stored){.key = row->name,
                                     .name = {.cluster = "",
                                              .kind = row->volume != 0 ? STORED_VOLUME : STORED_INSTANCE,
                                              .project = "",
                                              .pool = "",
                                              .name = name,
                                              .created_ms = row->created_ns / NS_PER_MS,
                                              .scheduled = row->scheduled},
                                     .has_expiry = row->expires_ns > 0,
                                     .facts = {.order = row->id,
                                               .consistency = row->consistency,
                                               .empty = empty,
                                               .emptied = empty && had_contents,
                                               .is_spool = !keeps_contents,
                                               .unmeasured = row->contents == CONTENTS_UNKNOWN || is_passing}};
    }
    return catalog_build(backups, count, time_unix_ns() / NS_PER_MS, arena);
}

struct backup_catalog retention_catalog_of_rows(const struct backup_owner *owner, const struct backup *rows,
                                                size_t count, struct arena *arena)
{
    return build_of_rows(rows, count, owner->name, retention_keeps_contents(owner), arena);
}

int retention_apply_to_rows(struct sql *sql, const struct backup_owner *owner, const struct retention *keep,
                            struct arena *arena, struct error *err)
{
    const struct backup_filter filter = backup_filter_of(owner);
    struct catalog_rule rule = {.fresh = "", .keep = *keep, .east_s = east_s};
    struct backup *rows = NULL;
    size_t count = 0;
    int64_t fresh = 0;
    if (backups_load(sql, &filter, arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (rows[i].scheduled && rows[i].id > fresh) {
            fresh = rows[i].id;
            rule.fresh = rows[i].name;
        }
    }
    const struct backup_catalog catalog = retention_catalog_of_rows(owner, rows, count, arena);
    catalog_expire(&catalog, &rule, arena);
    for (size_t i = 0; i < count; i++) {
        if (catalog.backups[i].is_expired &&
            backups_drop(sql, &(struct backup_filter){.id = rows[i].id}, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int find_in_rows(struct sql *sql, const struct backup_filter *filter, struct arena *arena,
                        struct row_finding *out, struct error *err)
{
    struct backup *rows = NULL;
    size_t count = 0;
    const char *last_contents = NULL;
    bool has_empty = false;
    if (backups_load(sql, filter, arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct backup_catalog catalog = build_of_rows(rows, count, "", true, arena);
    for (size_t i = 0; i < count; i++) {
        last_contents = catalog.backups[i].is_last_contents ? rows[i].name : last_contents;
        has_empty = has_empty || (rows[i].scheduled && rows[i].contents == CONTENTS_EMPTY);
    }
    *out = (struct row_finding){.kind = filter->volume != 0 ? STORED_VOLUME : STORED_INSTANCE,
                                .id = filter->volume != 0 ? filter->volume : filter->instance,
                                .last_contents = has_empty ? last_contents : NULL};
    if (count > 0) {
        out->flaw = catalog_find_flaw(&catalog, &catalog.backups[0].name);
    }
    return STATUS_OK;
}

int retention_find_in_rows(struct sql *sql, struct arena *arena, struct row_finding **out, size_t *count,
                           struct error *err)
{
    struct backup_filter *owners = NULL;
    size_t owner_count = 0;
    *out = NULL;
    *count = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT coalesce(instance_id, 0), coalesce(storage_volume_id, 0)"
                                   " FROM backups WHERE operation = ''"
                                   " AND ((contents = ?1 AND scheduled = 1) OR consistency = ?2)",
                                   "is", (int64_t)CONTENTS_EMPTY, CONSISTENCY_NONE);
    while (sql_next(s)) {
        owners = arena_grow(arena, owners, owner_count, sizeof *owners);
        owners[owner_count++] =
            (struct backup_filter){.instance = sql_int(s, 0), .volume = sql_int(s, 1), .operation = ""};
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = arena_alloc(arena, (owner_count + 1) * sizeof **out);
    for (; *count < owner_count; (*count)++) {
        if (find_in_rows(sql, &owners[*count], arena, &(*out)[*count], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
