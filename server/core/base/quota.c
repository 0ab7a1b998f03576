/* See quota.h. An instance's limits are expanded in SQL: its own value overrides that of the last profile with the key,
 * and a device overrides the whole device of the same name. */
#include "quota.h"

#include "project.h"
#include "restrictions.h"
#include "server/model/device_rules.h"
#include "server/model/devices/volume_source.h"
#include "server/model/sql_values.h"
#include <stdlib.h>
#include <string.h>

/* Instances that are being deleted do not count, nor does the copy that a failover left on a lost member. */
#define COUNTS                                                                                                         \
    "i.phase <> " SQL_PHASE_DELETING                                                                                   \
    " AND NOT EXISTS (SELECT 1 FROM instances_config WHERE instance_id = i.id AND key = '" QUOTA_LEFT "')"

static const char *const names[QUOTAS] = {
    [QUOTA_INSTANCES] = "limits.instances",
    [QUOTA_CONTAINERS] = "limits.containers",
    [QUOTA_VIRTUAL_MACHINES] = "limits.virtual-machines",
    [QUOTA_NETWORKS] = "limits.networks",
    [QUOTA_CPU] = "limits.cpu",
    [QUOTA_MEMORY] = "limits.memory",
    [QUOTA_PROCESSES] = "limits.processes",
    [QUOTA_DISK] = "limits.disk",
};

const char *quota_key(enum quota quota)
{
    return names[quota];
}

enum quota quota_of(const char *key)
{
    enum quota quota = 0;
    while (quota < QUOTAS && strcmp(names[quota], key) != 0) {
        quota++;
    }
    return quota;
}

const char *quota_pool_of(const char *key)
{
    return str_prefix(key, QUOTA_POOL_PREFIX) ? key + strlen(QUOTA_POOL_PREFIX) : NULL;
}

int quota_parse(enum quota quota, const char *value, int64_t *out)
{
    return quota == QUOTA_MEMORY || quota == QUOTA_DISK ? size_parse(value, out) : parse_i64(value, 0, UINT32_MAX, out);
}

int quota_limit(struct sql *sql, int64_t project, enum quota quota, int64_t *limit, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT value FROM projects_config WHERE project_id = ?1 AND key = ?2", "is",
                                   project, names[quota]);
    *limit = QUOTA_NONE;
    while (sql_next(s)) {
        *limit = quota_parse(quota, sql_text(s, 0), limit) == 0 ? *limit : QUOTA_NONE;
    }
    return sql_done(s, err);
}

int quota_limits_pool(struct sql *sql, int64_t project, int64_t pool, bool *limited, struct error *err)
{
    int64_t count = 0;
    const int status =
        sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM projects_config WHERE project_id = ?1 AND (key = 'limits.disk'"
                    " OR key = (SELECT '" QUOTA_POOL_PREFIX "' || name FROM storage_pools WHERE id = ?2))",
                    "ii", project, pool);
    *limited = count > 0;
    return status;
}

/* ---- usage ---- */

struct limit {
    enum quota quota;
    const char *pool;       /* of a QUOTA_DISK; NULL means all */
    const char *key, *text; /* as the user wrote them */
    int64_t amount;
};

static bool covers_pool(const struct limit *limit, const char *pool)
{
    return limit->pool == NULL || str_eq(limit->pool, pool);
}

static char *project_name(struct sql *sql, int64_t project)
{
    char *name = NULL;
    return sql_get_text(sql, &name, ERROR_IGNORED, "SELECT name FROM projects WHERE id = ?1", "i", project) == STATUS_OK
               ? name
               : xstrdup("");
}

/* The type of instances that a quota does not apply to, or -1. */
static int64_t exempt_type(enum quota quota)
{
    if (quota == QUOTA_VIRTUAL_MACHINES) {
        return INSTANCE_TYPE_CONTAINER;
    }
    return quota == QUOTA_CONTAINERS || quota == QUOTA_PROCESSES ? INSTANCE_TYPE_MACHINE : -1;
}

static int count_objects(struct sql *sql, int64_t project, enum quota quota, int64_t *used, struct error *err)
{
    *used = 0;
    return quota == QUOTA_NETWORKS
               ? sql_get_int(sql, used, err, "SELECT count(*) FROM networks WHERE project_id = ?1", "i", project)
               : sql_get_int(sql, used, err,
                             "SELECT count(*) FROM instances i WHERE i.project_id = ?1 AND i.type <> ?2 AND " COUNTS,
                             "ii", project, exempt_type(quota));
}

/* Each query returns rows of an object's name and its limit, which is NULL if it has none. Those of disks add
 * the pool. */
static const char settings_query[] =
    "SELECT i.name, coalesce((SELECT value FROM instances_config WHERE instance_id = i.id AND key = ?2),"
    " (SELECT c.value FROM instances_profiles p JOIN profiles_config c ON c.profile_id = p.profile_id AND c.key = ?2"
    " WHERE p.instance_id = i.id ORDER BY p.apply_order DESC LIMIT 1))"
    " FROM instances i WHERE i.project_id = ?1 AND i.type <> ?3 AND " COUNTS " ORDER BY i.name";

#define OPTION(key)                                                                                                    \
    "CASE own WHEN 1 THEN (SELECT value FROM instances_devices_config WHERE instance_device_id = device AND key = "    \
    "'" key "') ELSE (SELECT value FROM profiles_devices_config WHERE profile_device_id = device AND key = '" key      \
    "') END"
static const char root_disks_query[] =
    "WITH every AS (SELECT i.id AS instance, i.name AS instance_name, d.name AS name, d.id AS device, 1 AS own,"
    " 9223372036854775807 AS place FROM instances i JOIN instances_devices d ON d.instance_id = i.id"
    " WHERE i.project_id = ?1 AND " COUNTS " UNION ALL SELECT i.id, i.name, d.name, d.id, 0, p.apply_order"
    " FROM instances i JOIN instances_profiles p ON p.instance_id = i.id JOIN profiles_devices d"
    " ON d.profile_id = p.profile_id WHERE i.project_id = ?1 AND " COUNTS "),"
    " counting AS (SELECT instance_name, device, own, max(place) FROM every GROUP BY instance, name)"
    " SELECT instance_name, " OPTION("size") ", " OPTION("pool") " FROM counting WHERE " OPTION(
        "path") " = '/' AND " OPTION("type") " = 'disk' ORDER BY instance_name";

/* Joins the devices `d` of a table's objects that name the volume `v` in the pool `o`. */
#define NAMING(table, reference)                                                                                       \
    table "_devices d JOIN " table "_devices_config s ON s." reference                                                 \
          " = d.id AND s.key = 'source' AND " SQL_SOURCE_NAMES(                                                        \
              "s.value", "v.name") " JOIN " table "_devices_config q ON q." reference                                  \
                                   " = d.id AND q.key = 'pool' AND q.value = o.name"
#define OWN_DEVICES NAMING("instances", "instance_device_id")
#define PROFILE_DEVICES NAMING("profiles", "profile_device_id")
/* The instance `i` counts, and may use the volumes of the project ?1. */
#define COUNTED_USER                                                                                                   \
    " WHERE (i.project_id = ?1 OR (?1 = (SELECT id FROM projects WHERE name = 'default')"                              \
    " AND EXISTS (SELECT 1 FROM projects_config WHERE project_id = i.project_id"                                       \
    " AND key = 'features.storage.volumes' AND lower(value) IN ('false', '0', 'no', 'off')))) AND " COUNTS
/* A failover has left the volume, its instance does not count yet, and no instance that counts attaches it. */
#define IS_LEFT                                                                                                        \
    "CASE WHEN EXISTS (SELECT 1 FROM storage_volumes_config m JOIN instances_config c"                                 \
    " ON c.instance_id = CAST(m.value AS INTEGER) AND c.key = m.key WHERE m.storage_volume_id = v.id"                  \
    " AND m.key = '" QUOTA_LEFT "')"                                                                                   \
    " THEN NOT EXISTS (SELECT 1 FROM " OWN_DEVICES " JOIN instances i ON i.id = d.instance_id" COUNTED_USER ")"        \
    " AND NOT EXISTS (SELECT 1 FROM " PROFILE_DEVICES " JOIN instances_profiles p ON p.profile_id = d.profile_id"      \
    " JOIN instances i ON i.id = p.instance_id" COUNTED_USER ") ELSE 0 END"
#define VOLUMES                                                                                                        \
    "SELECT v.name, (SELECT value FROM storage_volumes_config WHERE storage_volume_id = v.id AND key = 'size'), "      \
    "o.name"                                                                                                           \
    " FROM storage_volumes v JOIN storage_pools o ON o.id = v.storage_pool_id WHERE v.project_id = ?1"                 \
    " AND v.type = " SQL_VOLUME_CUSTOM
static const char volumes_query[] = VOLUMES " AND NOT " IS_LEFT " ORDER BY v.name";
static const char left_volumes_query[] = VOLUMES " AND " IS_LEFT;

/* Returns the amount that a value adds to a total, or 0 if the value sets no limit. */
static int64_t amount_of(enum quota quota, const char *value)
{
    int64_t amount = 0;
    return value != NULL && quota_parse(quota, value, &amount) == 0 ? amount : 0;
}

static int64_t add_saturated(int64_t total, int64_t amount)
{
    return amount > INT64_MAX - total ? INT64_MAX : total + amount;
}

/* The error for an instance or volume whose value is missing, 0, or not an amount (a list of CPUs, a percentage). */
static int refuse_unlimited(struct sql *sql, int64_t project, bool volume, enum quota quota, const char *name,
                            const char *value, struct error *err)
{
    char *in = project_name(sql, project);
    int64_t amount = 0;
    const char *hint = value != NULL ? " (0 means no limit)" : "";
    if (value != NULL && quota_parse(quota, value, &amount) != 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Failed parsing \"%s\" for instance \"%s\" in project \"%s\"",
                  names[quota], name, in);
    } else if (volume) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Custom volume \"%s\" in project \"%s\" has no \"size\" config set%s",
                  name, in, hint);
    } else if (quota == QUOTA_DISK) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "Instance \"%s\" in project \"%s\" has no \"size\" config set on the root device either directly or "
                  "via a profile%s",
                  name, in, hint);
    } else {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "Instance \"%s\" in project \"%s\" has no \"%s\" config, either directly or via a profile%s", name,
                  in, names[quota], hint);
    }
    free(in);
    return (int)err->code;
}

enum required { REQUIRE_NOTHING, REQUIRE_AMOUNT, REQUIRE_LIMIT /* an amount other than 0 */ };

static bool is_amount(enum quota quota, const char *value)
{
    int64_t amount = 0;
    return value != NULL && quota_parse(quota, value, &amount) == 0;
}

static int sum_limits(struct sql *sql, int64_t project, const char *query, const struct limit *limit,
                      enum required required, int64_t *used, struct error *err)
{
    const enum quota quota = limit->quota;
    int status = STATUS_OK;
    struct sql_stmt *s = query == settings_query
                             ? sql_query(sql, query, "isi", project, names[quota], exempt_type(quota))
                             : sql_query(sql, query, "i", project);
    while (status == STATUS_OK && sql_next(s)) {
        if (quota == QUOTA_DISK && !covers_pool(limit, sql_text(s, 2))) {
            continue;
        }
        const char *value = sql_null(s, 1) ? NULL : sql_text(s, 1);
        const int64_t amount = amount_of(quota, value);
        *used = add_saturated(*used, amount);
        if ((required == REQUIRE_LIMIT && amount == 0) || (required == REQUIRE_AMOUNT && !is_amount(quota, value))) {
            status = refuse_unlimited(sql, project, query == volumes_query, quota, sql_text(s, 0), value, err);
        }
    }
    if (status != STATUS_OK) {
        sql_done(s, ERROR_IGNORED);
        return status;
    }
    return sql_done(s, err);
}

static int add_saved_states(struct sql *sql, int64_t project, const char *pool, int64_t *used, struct error *err)
{
    int64_t bytes = 0;
    if (sql_get_int(sql, &bytes, err,
                    "SELECT coalesce(sum(s.bytes), 0) FROM saved_states s JOIN instances i"
                    " ON i.id = s.instance_id WHERE i.project_id = ?1 AND (?2 = '' OR i.storage_pool_id ="
                    " (SELECT id FROM storage_pools WHERE name = ?2)) AND " COUNTS,
                    "is", project, pool != NULL ? pool : "") != STATUS_OK) {
        return (int)err->code;
    }
    *used = add_saturated(*used, bytes);
    return STATUS_OK;
}

static int total_of(struct sql *sql, int64_t project, const struct limit *limit, enum required required, int64_t *used,
                    struct error *err)
{
    const enum quota quota = limit->quota;
    *used = 0;
    if (quota < QUOTA_CPU) {
        return count_objects(sql, project, quota, used, err);
    }
    if (quota != QUOTA_DISK) {
        return sum_limits(sql, project, settings_query, limit, required, used, err);
    }
    if (sum_limits(sql, project, volumes_query, limit, required, used, err) != STATUS_OK ||
        add_saved_states(sql, project, limit->pool, used, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sum_limits(sql, project, root_disks_query, limit, required, used, err);
}

int quota_used(struct sql *sql, int64_t project, enum quota quota, bool complete, int64_t *used, struct error *err)
{
    return total_of(sql, project, &(struct limit){.quota = quota}, complete ? REQUIRE_LIMIT : REQUIRE_NOTHING, used,
                    err);
}

int quota_used_in_pool(struct sql *sql, int64_t project, const char *pool, bool complete, int64_t *used,
                       struct error *err)
{
    const struct limit limit = {.quota = QUOTA_DISK, .pool = pool};
    return total_of(sql, project, &limit, complete ? REQUIRE_LIMIT : REQUIRE_NOTHING, used, err);
}

/* ---- changes ---- */

static int refuse_exceeded(struct sql *sql, int64_t project, const struct limit *limit, struct error *err)
{
    const enum quota quota = limit->quota;
    char *in = project_name(sql, project);
    if (quota == QUOTA_INSTANCES) {
        error_because(err, CAUSE_PROJECT_LIMIT, STATUS_FAILED_PRECONDITION,
                      "Reached maximum number of instances in project \"%s\"", in);
    } else if (quota == QUOTA_CONTAINERS || quota == QUOTA_VIRTUAL_MACHINES) {
        error_because(err, CAUSE_PROJECT_LIMIT, STATUS_FAILED_PRECONDITION,
                      "Reached maximum number of instances of type \"%s\" in project \"%s\"",
                      instance_type_name(quota == QUOTA_CONTAINERS ? INSTANCE_TYPE_CONTAINER : INSTANCE_TYPE_MACHINE),
                      in);
    } else {
        error_because(err, CAUSE_PROJECT_LIMIT, STATUS_FAILED_PRECONDITION,
                      "Reached maximum aggregate value \"%s\" for \"%s\" in project \"%s\"", limit->text, limit->key,
                      in);
    }
    free(in);
    return (int)err->code;
}

typedef int limit_fn(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err);

/* Calls `check` for each limit that the project sets on instances and volumes, until one fails. */
static int each_limit(struct sql *sql, int64_t project, limit_fn *check, const void *ud, const char *change,
                      struct error *err)
{
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(
        sql, "SELECT key, value FROM projects_config WHERE project_id = ?1 AND key LIKE 'limits.%' ORDER BY key", "i",
        project);
    while (status == STATUS_OK && sql_next(s)) {
        struct limit limit = {.pool = quota_pool_of(sql_text(s, 0)), .key = sql_text(s, 0), .text = sql_text(s, 1)};
        limit.quota = limit.pool != NULL ? QUOTA_DISK : quota_of(limit.key);
        if (limit.quota == QUOTAS || limit.quota == QUOTA_NETWORKS ||
            quota_parse(limit.quota, limit.text, &limit.amount) != 0) {
            continue;
        }
        status = check(sql, project, &limit, ud, err);
        if (status == STATUS_INVALID_ARGUMENT && change != NULL) {
            error_prefix(err, "Failed getting usage of project entities");
        }
        if (status != STATUS_OK && limit.quota >= QUOTA_CPU && change != NULL) {
            error_prefix(err, "Failed checking if %s allowed", change);
        }
    }
    if (status != STATUS_OK) {
        sql_done(s, ERROR_IGNORED);
        return status;
    }
    return sql_done(s, err);
}

static int images_size(struct sql *sql, int64_t project, int64_t *bytes, struct error *err)
{
    return sql_get_int(sql, bytes, err, "SELECT coalesce(sum(size), 0) FROM images WHERE project_id = ?1", "i",
                       project);
}

/* In a restricted project, root disks and volumes must fit beside the images. Otherwise a tenant could fill limits.disk
 * with images first and then again with volumes. Other projects follow LXD, which does not count images here. */
static int check_beside_images(struct sql *sql, int64_t project, const struct limit *limit, int64_t total,
                               struct error *err)
{
    struct arena arena;
    struct restrictions restrictions = {0};
    int64_t images = 0;
    arena_init(&arena);
    const int status = restrictions_load(sql, project, &restrictions, &arena, err);
    arena_clear(&arena);
    if (status != STATUS_OK || !restrictions.on) {
        return status;
    }
    if (images_size(sql, project, &images, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (add_saturated(total, images) <= limit->amount) {
        return STATUS_OK;
    }
    struct error refusal = ERROR_INIT;
    refuse_exceeded(sql, project, limit, &refusal);
    return error_set(err, refusal.code, "%.900s, including %lld bytes of images", refusal.text, (long long)images);
}

/* Checks that the stored total can grow by `growth`. */
static int check_total(struct sql *sql, int64_t project, const struct limit *limit, int64_t growth, struct error *err)
{
    int64_t used = 0;
    if (total_of(sql, project, limit, REQUIRE_NOTHING, &used, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (add_saturated(used, growth) > limit->amount) {
        return refuse_exceeded(sql, project, limit, err);
    }
    return limit->quota == QUOTA_DISK && limit->pool == NULL
               ? check_beside_images(sql, project, limit, used + growth, err)
               : STATUS_OK;
}

/* Returns an instance's value for a quota. For the quotas that count instances, every instance counts. */
static const char *instance_value(const struct spec *expanded, enum quota quota)
{
    if (expanded == NULL) {
        return NULL;
    }
    if (quota < QUOTA_CPU) {
        return "1";
    }
    if (quota != QUOTA_DISK) {
        return settings_get(&expanded->config, names[quota]);
    }
    const struct device_settings *root = root_device(&expanded->devices);
    return root != NULL ? settings_get(&root->options, "size") : NULL;
}

static bool counts_instance(const struct limit *limit, const struct spec *expanded)
{
    if (expanded == NULL || limit->pool == NULL) {
        return expanded != NULL;
    }
    const struct device_settings *root = root_device(&expanded->devices);
    return root != NULL && covers_pool(limit, settings_get(&root->options, "pool"));
}

/* A limit of 0 excludes the pool, so the error does not ask for a size. */
static int refuse_without_size(struct sql *sql, int64_t project, const struct limit *limit, bool volume,
                               const char *name, const char *value, struct error *err)
{
    return limit->pool != NULL && limit->amount == 0
               ? refuse_exceeded(sql, project, limit, err)
               : refuse_unlimited(sql, project, volume, limit->quota, name, value, err);
}

struct claims {
    const struct quota_claim *items;
    size_t count;
    bool with_volumes; /* the project has the volumes that the instances attach */
};

/* Whether a device attaches this custom volume, or any if `pool` is NULL. */
static bool attaches_volume(const struct spec *expanded, const char *pool, const char *name)
{
    for (size_t i = 0; expanded != NULL && i < expanded->devices.count; i++) {
        const char *in = settings_get(&expanded->devices.items[i].options, "pool");
        const char *source = settings_get(&expanded->devices.items[i].options, "source");
        if (in != NULL && source != NULL && (pool == NULL || (str_eq(in, pool) && volume_source_names(source, name)))) {
            return true;
        }
    }
    return false;
}

/* Adds the sizes of the volumes that a failover has left, and that begin to count because a claim attaches them. */
static int add_left_volumes(struct sql *sql, int64_t project, const struct limit *limit, const struct claims *claims,
                            int64_t *claimed, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, left_volumes_query, "i", project);
    while (sql_next(s)) {
        const char *name = sql_text(s, 0), *pool = sql_text(s, 2);
        bool attached = false;
        for (size_t i = 0; i < claims->count && !attached && covers_pool(limit, pool); i++) {
            attached = attaches_volume(claims->items[i].after, pool, name) &&
                       !attaches_volume(claims->items[i].before, pool, name);
        }
        *claimed = add_saturated(*claimed, attached ? amount_of(QUOTA_DISK, sql_text(s, 1)) : 0);
    }
    return sql_done(s, err);
}

/* For the project whose volumes the instances of another project use. */
static int check_lent_volumes(struct sql *sql, int64_t project, const struct limit *limit, const void *ud,
                              struct error *err)
{
    int64_t claimed = 0;
    if (limit->quota == QUOTA_DISK && add_left_volumes(sql, project, limit, ud, &claimed, err) != STATUS_OK) {
        return (int)err->code;
    }
    return claimed > 0 ? check_total(sql, project, limit, claimed, err) : STATUS_OK;
}

static bool is_accepted_zero(const struct quota_claim *claim, enum quota quota, const char *value)
{
    return is_amount(quota, value) && str_eq(value, instance_value(claim->accepted, quota));
}

static int check_claims(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    const struct claims *claims = ud;
    const enum quota quota = limit->quota;
    int64_t released = 0, claimed = 0;
    for (size_t i = 0; i < claims->count; i++) {
        const struct quota_claim *claim = &claims->items[i];
        const bool counted = counts_instance(limit, claim->before), counts = counts_instance(limit, claim->after);
        const char *before = counted ? instance_value(claim->before, quota) : NULL;
        const char *after = counts ? instance_value(claim->after, quota) : NULL;
        if (claim->type == exempt_type(quota) || (counted == counts && str_eq(before, after))) {
            continue;
        }
        if (counts && amount_of(quota, after) == 0 && !is_accepted_zero(claim, quota, after)) {
            return refuse_without_size(sql, project, limit, false, claim->name, after, err);
        }
        released = add_saturated(released, amount_of(quota, before));
        claimed = add_saturated(claimed, amount_of(quota, after));
    }
    if (quota == QUOTA_DISK && claims->with_volumes &&
        add_left_volumes(sql, project, limit, claims, &claimed, err) != STATUS_OK) {
        return (int)err->code;
    }
    return claimed > released ? check_total(sql, project, limit, claimed - released, err) : STATUS_OK;
}

int quota_admit(struct sql *sql, int64_t project, const struct quota_claim *claims, size_t count, const char *change,
                struct error *err)
{
    bool attaches = false;
    for (size_t i = 0; i < count && !attaches; i++) {
        attaches = attaches_volume(claims[i].after, NULL, NULL);
    }
    const int64_t owner = attaches ? project_of_feature(sql, project, "features.storage.volumes") : project;
    const struct claims all = {.items = claims, .count = count, .with_volumes = attaches && owner == project};
    if (owner != project && each_limit(sql, owner, check_lent_volumes, &all, change, err) != STATUS_OK) {
        return (int)err->code;
    }
    return each_limit(sql, project, check_claims, &all, change, err);
}

/* Whether the limit counts the disk space in the pool with this row ID; 0 is no pool. */
static int counts_pool(struct sql *sql, const struct limit *limit, int64_t pool, bool *counts, struct error *err)
{
    int64_t found = pool;
    if (limit->pool != NULL &&
        sql_get_int(sql, &found, err, "SELECT coalesce(max(id), 0) FROM storage_pools WHERE name = ?1", "s",
                    limit->pool) != STATUS_OK) {
        return (int)err->code;
    }
    *counts = limit->quota == QUOTA_DISK && pool != 0 && found == pool;
    return STATUS_OK;
}

struct state_claim {
    int64_t pool, bytes;
};

static int check_state(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    const struct state_claim *claim = ud;
    bool counts = limit->quota == QUOTA_DISK;
    if (limit->pool != NULL && counts_pool(sql, limit, claim->pool, &counts, err) != STATUS_OK) {
        return (int)err->code;
    }
    return counts ? check_total(sql, project, limit, claim->bytes, err) : STATUS_OK;
}

int quota_admit_state(struct sql *sql, int64_t project, int64_t pool, int64_t bytes, struct error *err)
{
    return each_limit(sql, project, check_state, &(struct state_claim){pool, bytes}, "saved state", err);
}

static int check_instance_limit(struct sql *sql, int64_t project, const struct limit *limit, const void *ud,
                                struct error *err)
{
    const struct quota_claim *claim = ud;
    const char *value = instance_value(claim->after, limit->quota);
    if (claim->type != exempt_type(limit->quota) && counts_instance(limit, claim->after) &&
        amount_of(limit->quota, value) == 0) {
        return refuse_unlimited(sql, project, false, limit->quota, claim->name, value, err);
    }
    return STATUS_OK;
}

int quota_check_instance_limits(struct sql *sql, int64_t project, const char *name, enum instance_type type,
                                const struct spec *expanded, struct error *err)
{
    const struct quota_claim claim = {.name = name, .type = type, .after = expanded};
    return each_limit(sql, project, check_instance_limit, &claim, NULL, err);
}

static int check_volume(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    const struct quota_volume_claim *claim = ud;
    bool counted = false, counts = false;
    if (counts_pool(sql, limit, claim->pool_before, &counted, err) != STATUS_OK ||
        counts_pool(sql, limit, claim->pool_after, &counts, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!counts || (counted && str_eq(claim->size_before, claim->size_after))) {
        return STATUS_OK;
    }
    const int64_t size = amount_of(QUOTA_DISK, claim->size_after);
    if (size == 0) {
        return refuse_without_size(sql, project, limit, true, claim->name, claim->size_after, err);
    }
    const int64_t growth = size - (counted ? amount_of(QUOTA_DISK, claim->size_before) : 0);
    return growth > 0 ? check_total(sql, project, limit, growth, err) : STATUS_OK;
}

int quota_check_volume(struct sql *sql, int64_t project, const struct quota_volume_claim *claim, struct error *err)
{
    if (claim->pool_before == claim->pool_after && str_eq(claim->size_before, claim->size_after)) {
        return STATUS_OK;
    }
    return each_limit(sql, project, check_volume, claim, claim->pool_before == 0 ? "volume creation" : "volume update",
                      err);
}

static int check_stored(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    int64_t used = 0;
    if (total_of(sql, project, limit, REQUIRE_AMOUNT, &used, err) != STATUS_OK) {
        return (int)err->code;
    }
    return used > limit->amount ? refuse_exceeded(sql, project, limit, err) : STATUS_OK;
}

int quota_check(struct sql *sql, int64_t project, const char *change, struct error *err)
{
    return each_limit(sql, project, check_stored, NULL, change, err);
}

int quota_left(struct sql *sql, int64_t project, int64_t *bytes, struct error *err)
{
    int64_t used = 0, images = 0;
    int status = quota_limit(sql, project, QUOTA_DISK, bytes, err);
    if (status != STATUS_OK || *bytes == QUOTA_NONE) {
        return status;
    }
    if (quota_used(sql, project, QUOTA_DISK, false, &used, err) != STATUS_OK ||
        images_size(sql, project, &images, err) != STATUS_OK) {
        return (int)err->code;
    }
    used = add_saturated(used, images);
    *bytes = used < *bytes ? *bytes - used : 0;
    return STATUS_OK;
}
