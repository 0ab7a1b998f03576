/* See touched.h. Whatever protection__assess() reads needs a rule here. */
#include "touched.h"

#include "server/model/keys/protection_defaults.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/instances/instance.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- rows ---- */

static bool is_relevant_key(const char *key)
{
    static const char *const prefixes[] = {"backups.",         "replica.",     "protection.",           "placement.",
                                           "cluster.evacuate", VOLUMES_FOLLOW, "volatile.cluster.group"};
    for (size_t i = 0; i < countof(prefixes); i++) {
        if (str_prefix(key, prefixes[i])) {
            return true;
        }
    }
    return false;
}

static enum row_side side_of(const struct changed_row *row)
{
    return row->has_new ? ROW_SIDE_NEW : ROW_SIDE_OLD;
}

static bool has_changed(const struct changed_row *row, int column)
{
    return changed_row_int(row, ROW_SIDE_OLD, column) != changed_row_int(row, ROW_SIDE_NEW, column);
}

/* The tables of keys have the columns id, owner, key and value. */
static const char *key_of(const struct changed_row *row)
{
    return changed_row_text(row, side_of(row), 2);
}

static bool any_row(const struct changed_row *row)
{
    return true;
}

static bool has_relevant_key(const struct changed_row *row)
{
    return is_relevant_key(key_of(row));
}

static bool changes_instance(const struct changed_row *row)
{
    enum { MEMBER = 1, PROJECT = 2, EPHEMERAL = 6, POOL = 11 };
    return has_changed(row, MEMBER) || has_changed(row, PROJECT) || has_changed(row, EPHEMERAL) ||
           has_changed(row, POOL);
}

static bool changes_volume(const struct changed_row *row)
{
    enum { POOL = 1, MEMBER = 2, PROJECT = 3, NAME = 5, TERM = 10 };
    return has_changed(row, POOL) || has_changed(row, MEMBER) || has_changed(row, PROJECT) || has_changed(row, TERM) ||
           !str_eq(changed_row_text(row, ROW_SIDE_OLD, NAME), changed_row_text(row, ROW_SIDE_NEW, NAME));
}

static bool changes_restrictions(const struct changed_row *row)
{
    const char *key = key_of(row);
    return str_eq(key, "restricted") || str_eq(key, "restricted.backups") || str_prefix(key, "restricted.cluster.");
}

static bool is_deletion(const struct changed_row *row)
{
    return !row->has_new;
}

static bool changes_scheduler(const struct changed_row *row)
{
    return str_prefix(key_of(row), "scheduler.");
}

/* The server's table has the columns id, key and value. */
static bool removes_target_key(const struct changed_row *row)
{
    return is_deletion(row) && str_prefix(changed_row_text(row, ROW_SIDE_OLD, 1), "backups.target.");
}

static bool changes_target_access(const struct changed_row *row)
{
    static const char *const needed[] = {".directory", ".url", ".bucket", ".access_key", ".secret_key"};
    const char *key = row->has_old ? changed_row_text(row, ROW_SIDE_OLD, 1) : "";
    if (!str_prefix(key, "backups.target.")) {
        return false;
    }
    const char *field = strrchr(key, '.');
    for (size_t i = 0; i < countof(needed); i++) {
        if (str_eq(field, needed[i])) {
            return is_deletion(row);
        }
    }
    return str_eq(field, ".encryption_key");
}

static bool changes_failover(const struct changed_row *row)
{
    const char *added = changed_row_text(row, ROW_SIDE_NEW, 1);
    return str_eq(changed_row_text(row, ROW_SIDE_OLD, 1), FAILOVER_THRESHOLD_KEY) ||
           str_eq(added, "cluster.shutdown_action") || str_eq(added, "core.shutdown_action");
}

/* A device's row is replaced whenever an option changes. */
static const struct row_rule {
    const char *table;
    bool (*matters)(const struct changed_row *row);
    enum touch_kind kind;
    int id_column; /* -1 if the kind has no ID */
} rules[] = {
    {"instances", changes_instance, TOUCH_INSTANCE, 0},
    {"instances_config", has_relevant_key, TOUCH_INSTANCE, 1},
    {"instances_devices", any_row, TOUCH_INSTANCE, 1},
    {"instances_disks", any_row, TOUCH_INSTANCE, 0},
    {"instances_profiles", any_row, TOUCH_INSTANCE, 1},
    {"profiles_config", has_relevant_key, TOUCH_PROFILE, 1},
    {"profiles_devices", any_row, TOUCH_PROFILE, 1},
    {"storage_volumes", changes_volume, TOUCH_VOLUME, 0},
    {"storage_volumes_config", has_relevant_key, TOUCH_VOLUME, 1},
    {"projects_config", changes_restrictions, TOUCH_PROJECT, 1},
    {"config", changes_target_access, TOUCH_ACCESS, -1},
    {"config", removes_target_key, TOUCH_TARGETS, -1},
    {"config", changes_failover, TOUCH_MEMBERS, -1},
    {"nodes", is_deletion, TOUCH_MEMBERS, -1},
    {"nodes_config", changes_scheduler, TOUCH_MEMBERS, -1},
    {"nodes_cluster_groups", is_deletion, TOUCH_MEMBERS, -1},
};

struct touch touch_of_row(const struct changed_row *row)
{
    for (const struct row_rule *rule = rules; rule < rules + countof(rules); rule++) {
        if (rule->table[0] == row->table[0] && strcmp(rule->table, row->table) == 0 && rule->matters(row)) {
            return (struct touch){rule->kind,
                                  rule->id_column >= 0 ? changed_row_int(row, side_of(row), rule->id_column) : 0};
        }
    }
    return (struct touch){TOUCH_NONE, 0};
}

/* ---- instances ---- */

struct search {
    struct sql *before, *after;
    struct arena *arena;
    struct search_limit *limit;
    struct id_list instances;
    struct id_list attaching; /* further instances, whose volumes may have changed too */
    struct id_list attached;  /* volumes that may have gained or lost a user */
};

static bool has_time(const struct search *in, size_t step)
{
    const bool is_late = step >= in->limit->steps_min && time_mono_ms() >= in->limit->until_ms;
    in->limit->is_reached = in->limit->is_reached || is_late;
    return !is_late;
}

static void add_id(struct id_list *list, int64_t id, struct arena *arena)
{
    list->items = arena_grow(arena, list->items, list->count, sizeof id);
    list->items[list->count++] = id;
}

static int by_id(const void *a, const void *b)
{
    const int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static void make_unique(struct id_list *list)
{
    size_t kept = 0;
    if (list->count > 1) {
        qsort(list->items, list->count, sizeof *list->items, by_id);
    }
    for (size_t i = 0; i < list->count; i++) {
        if (kept == 0 || list->items[kept - 1] != list->items[i]) {
            list->items[kept++] = list->items[i];
        }
    }
    list->count = kept;
}

static int add_rows(struct id_list *list, struct sql_stmt *rows, struct arena *arena, struct error *err)
{
    while (sql_next(rows)) {
        add_id(list, sql_int(rows, 0), arena);
    }
    return sql_done(rows, err);
}

static bool same_relevant_keys(const struct settings *one, const struct settings *other)
{
    for (size_t i = 0; i < one->count; i++) {
        if (is_relevant_key(one->items[i].key) &&
            !str_eq(one->items[i].value, settings_get(other, one->items[i].key))) {
            return false;
        }
    }
    return true;
}

static bool same_relevant_devices(const struct device_set *before, const struct device_set *after)
{
    static const char *const options[] = {"type", "source", "pool", "path", "readonly", "network"};
    bool same = before->count == after->count;
    for (size_t i = 0; i < before->count && same; i++) {
        const struct device_settings *old = &before->items[i], *now = devices_find(after, old->name);
        same = now != NULL;
        for (size_t k = 0; k < countof(options) && same; k++) {
            same = str_eq(settings_get(&old->options, options[k]), settings_get(&now->options, options[k]));
        }
    }
    return same;
}

/* A new limit on a disk must not load the thousands of instances that use its profile. */
static int add_users_of_profile(struct search *in, int64_t profile, struct error *err)
{
    struct spec before = {0}, after = {0};
    if (spec_load(in->before, "profile", profile, &before, in->arena, err) != STATUS_OK ||
        spec_load(in->after, "profile", profile, &after, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool same_devices = same_relevant_devices(&before.devices, &after.devices);
    if (same_devices && same_relevant_keys(&before.config, &after.config) &&
        same_relevant_keys(&after.config, &before.config)) {
        return STATUS_OK;
    }
    struct sql_stmt *users =
        sql_query(in->before, "SELECT instance_id FROM instances_profiles WHERE profile_id = ?1", "i", profile);
    return add_rows(same_devices ? &in->instances : &in->attaching, users, in->arena, err);
}

static int list_users(struct sql *sql, const struct volume *volume, struct arena *arena, struct id_list *out,
                      struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (users[i].instance != 0) {
            add_id(out, users[i].instance, arena);
        }
    }
    return STATUS_OK;
}

/* *out is NULL if this state has no such custom volume. */
static int find_volume(struct sql *sql, int64_t id, struct arena *arena, struct volume **out, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = volume_load(sql, id, arena, out, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    *out = NULL;
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

/* A volume of the same name on another member can allow or prevent a failover. */
static int add_users_of_name(struct search *in, struct sql *sql, int64_t id, struct error *err)
{
    struct volume *volume = NULL;
    const int status = find_volume(sql, id, in->arena, &volume, err);
    if (status != STATUS_OK || volume == NULL) {
        return status;
    }
    if (list_users(sql, volume, in->arena, &in->instances, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *users =
        sql_query(sql,
                  "SELECT b.instance_id FROM storage_volumes v JOIN instances_disks b ON b.storage_volume_id = v.id"
                  " WHERE v.storage_pool_id = ?1 AND v.project_id = ?2 AND v.type = " SQL_VOLUME_CUSTOM
                  " AND v.name = ?3 AND v.name <> ''", /* for the index storage_volumes_name */
                  "iis", volume->pool_id, volume->project_id, volume->name);
    return add_rows(&in->instances, users, in->arena, err);
}

/* A volume follows only its sole user, so one user more or less matters to no instance that shared it all along. */
static int add_sole_user(struct search *in, struct sql *sql, int64_t id, struct error *err)
{
    struct volume *volume = NULL;
    struct id_list users = {0};
    if (find_volume(sql, id, in->arena, &volume, err) != STATUS_OK ||
        (volume != NULL && list_users(sql, volume, in->arena, &users, err) != STATUS_OK)) {
        return (int)err->code;
    }
    make_unique(&users);
    if (users.count == 1) {
        add_id(&in->instances, users.items[0], in->arena);
    }
    return STATUS_OK;
}

/* Most instances attach no volume, and one query shows that. */
static int note_attached(struct search *in, struct sql *sql, int64_t id, struct error *err)
{
    static const char sources[] =
        "SELECT EXISTS (SELECT 1 FROM instances_devices d JOIN instances_devices_config c"
        "  ON c.instance_device_id = d.id AND c.key = 'source' WHERE d.instance_id = ?1)"
        " OR EXISTS (SELECT 1 FROM instances_profiles u JOIN profiles_devices d USING (profile_id)"
        "  JOIN profiles_devices_config c ON c.profile_device_id = d.id AND c.key = 'source' WHERE u.instance_id = ?1)";
    struct instance *instance = NULL;
    struct volume *volumes = NULL;
    size_t count = 0;
    int64_t any = 0;
    const int status = sql_get_int(sql, &any, err, sources, "i", id);
    if (status != STATUS_OK || any == 0) {
        return status;
    }
    if (instance_load_id(sql, id, in->arena, &instance, err) != STATUS_OK ||
        volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, in->arena, &volumes,
                         &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (!volumes[i].remote) {
            add_id(&in->attached, volumes[i].id, in->arena);
        }
    }
    return STATUS_OK;
}

static int add_sharers(struct search *in, struct error *err)
{
    make_unique(&in->attaching);
    for (size_t i = 0; i < in->attaching.count; i++) {
        const int64_t id = in->attaching.items[i];
        add_id(&in->instances, id, in->arena);
        if (has_time(in, i) && (note_attached(in, in->before, id, err) != STATUS_OK ||
                                note_attached(in, in->after, id, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    make_unique(&in->attached);
    for (size_t i = 0; i < in->attached.count && has_time(in, i); i++) {
        if (add_sole_user(in, in->before, in->attached.items[i], err) != STATUS_OK ||
            add_sole_user(in, in->after, in->attached.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

#define WITH_KEY(condition)                                                                                            \
    "SELECT instance_id FROM instances_config WHERE " condition " UNION ALL SELECT instance_id FROM profiles_config"   \
    " JOIN instances_profiles USING (profile_id) WHERE " condition
#define NAMES_NO_TARGET                                                                                                \
    "key = 'backups.target' AND value NOT IN (SELECT substr(c.key, 16, instr(substr(c.key, 16), '.') - 1)"             \
    " FROM config c WHERE c.key LIKE 'backups.target.%')"

static int add_touched(struct search *in, struct touch touch, struct error *err)
{
    static const char of_project[] = "SELECT id FROM instances WHERE project_id = ?1";
    static const char without_target[] = WITH_KEY(NAMES_NO_TARGET);
    static const char with_schedule[] = WITH_KEY("key = 'backups.schedule'");
    static const char with_failover[] = WITH_KEY("key = 'replica.members'") //
        " UNION ALL SELECT i.id FROM instances i JOIN storage_pools o ON o.id = i.storage_pool_id WHERE o." POOL_REMOTE;
    switch (touch.kind) {
    case TOUCH_INSTANCE:
        add_id(&in->attaching, touch.id, in->arena);
        break;
    case TOUCH_PROFILE:
        return add_users_of_profile(in, touch.id, err);
    case TOUCH_VOLUME:
        if (add_users_of_name(in, in->before, touch.id, err) != STATUS_OK) {
            return (int)err->code;
        }
        return add_users_of_name(in, in->after, touch.id, err);
    case TOUCH_PROJECT:
        return add_rows(&in->instances, sql_query(in->before, of_project, "i", touch.id), in->arena, err);
    case TOUCH_TARGETS:
        return add_rows(&in->instances, sql_query(in->after, without_target, ""), in->arena, err);
    case TOUCH_ACCESS:
        return add_rows(&in->instances, sql_query(in->after, with_schedule, ""), in->arena, err);
    case TOUCH_MEMBERS:
        return add_rows(&in->instances, sql_query(in->before, with_failover, ""), in->arena, err);
    case TOUCH_NONE:
        break;
    }
    return STATUS_OK;
}

static int by_kind_and_id(const void *a, const void *b)
{
    const struct touch *x = a, *y = b;
    return x->kind != y->kind ? (int)x->kind - (int)y->kind : by_id(&x->id, &y->id);
}

int touched_instances(struct sql *before, struct sql *after, struct touch *touches, size_t count,
                      struct search_limit *limit, struct arena *arena, struct id_list *out, struct error *err)
{
    struct search in = {.before = before, .after = after, .arena = arena, .limit = limit};
    qsort(touches, count, sizeof *touches, by_kind_and_id);
    for (size_t i = 0, steps = 0; i < count; i++) {
        const bool repeated = i > 0 && by_kind_and_id(&touches[i - 1], &touches[i]) == 0;
        if (!repeated && has_time(&in, steps++) && add_touched(&in, touches[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (add_sharers(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    make_unique(&in.instances);
    *out = in.instances;
    return STATUS_OK;
}
