/* See quota.h. */
#include "quota.h"

#include "disk_usage.h"
#include "project.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/model/device_rules.h"
#include "server/model/devices/volume_source.h"
#include "server/model/sql_values.h"
#include "server/model/storage/pool_fill.h"
#include <stdlib.h>
#include <string.h>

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
    bool is_strict; /* a QUOTA_DISK that counts copies */
    struct arena *arena;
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
               : sql_get_int(
                     sql, used, err,
                     "SELECT count(*) FROM instances i WHERE i.project_id = ?1 AND i.type <> ?2 AND " QUOTA_SQL_COUNTS,
                     "ii", project, exempt_type(quota));
}

/* Returns the amount that a value adds to a total, or 0 if the value sets no limit. */
static int64_t amount_of(enum quota quota, const char *value)
{
    int64_t amount = 0;
    return value != NULL && quota_parse(quota, value, &amount) == 0 ? amount : 0;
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
        error_hint(err, "the project has a disk quota, so give the volume a size, such as size=10GiB");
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

static bool lacks_limit(enum quota quota, const char *value, enum required required)
{
    return required == REQUIRE_LIMIT ? amount_of(quota, value) == 0
                                     : required == REQUIRE_AMOUNT && !is_amount(quota, value);
}

static int sum_settings(struct sql *sql, int64_t project, enum quota quota, enum required required, int64_t *used,
                        struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT i.name, " QUOTA_SQL_SETTING("?2") " FROM instances i WHERE i.project_id = ?1"
                                                                             " AND i.type <> ?3 AND " QUOTA_SQL_COUNTS
                                                                             " ORDER BY i.name",
                                   "isi", project, names[quota], exempt_type(quota));
    while (sql_next(s)) {
        const char *value = sql_null(s, 1) ? NULL : sql_text(s, 1);
        *used = disk_usage_add(*used, amount_of(quota, value));
        if (lacks_limit(quota, value, required)) {
            refuse_unlimited(sql, project, false, quota, sql_text(s, 0), value, err);
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

static int sum_disks(struct sql *sql, int64_t project, const struct limit *limit, enum required required,
                     struct disk_total *used, struct error *err)
{
    struct disk_usage_list usage;
    if (disk_usage_load(sql, project, limit->is_strict, limit->arena, &usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < usage.count; i++) {
        const struct counted_disk *disk = &usage.disks[i];
        if (!disk->is_left && covers_pool(limit, disk->pool) && lacks_limit(QUOTA_DISK, disk->size_text, required)) {
            return refuse_unlimited(sql, project, disk->is_volume, QUOTA_DISK, disk->name, disk->size_text, err);
        }
    }
    *used = disk_usage_total(&usage, limit->pool);
    return STATUS_OK;
}

/* Only a QUOTA_DISK has parts. */
static int total_of(struct sql *sql, int64_t project, const struct limit *limit, enum required required,
                    struct disk_total *used, struct error *err)
{
    *used = (struct disk_total){};
    if (limit->quota < QUOTA_CPU) {
        return count_objects(sql, project, limit->quota, &used->sum, err);
    }
    return limit->quota == QUOTA_DISK ? sum_disks(sql, project, limit, required, used, err)
                                      : sum_settings(sql, project, limit->quota, required, &used->sum, err);
}

static int read_used(struct sql *sql, int64_t project, struct limit limit, bool complete, int64_t *used,
                     struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct disk_total total = {};
    arena_init(&arena);
    limit.arena = &arena;
    if ((limit.quota == QUOTA_DISK && disk_usage_is_strict(sql, project, &limit.is_strict, err) != STATUS_OK) ||
        total_of(sql, project, &limit, complete ? REQUIRE_LIMIT : REQUIRE_NOTHING, &total, err) != STATUS_OK) {
        return (int)err->code;
    }
    *used = total.sum;
    return STATUS_OK;
}

int quota_used(struct sql *sql, int64_t project, enum quota quota, bool complete, int64_t *used, struct error *err)
{
    return read_used(sql, project, (struct limit){.quota = quota}, complete, used, err);
}

int quota_used_in_pool(struct sql *sql, int64_t project, const char *pool, bool complete, int64_t *used,
                       struct error *err)
{
    return read_used(sql, project, (struct limit){.quota = QUOTA_DISK, .pool = pool}, complete, used, err);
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

static const char *amount_text(const struct limit *limit, int64_t amount)
{
    return limit->quota == QUOTA_DISK || limit->quota == QUOTA_MEMORY
               ? pool_fill_size_text(amount, limit->arena)
               : arena_printf(limit->arena, "%lld", (long long)amount);
}

/* The same with what the change needs, what is left, and what uses a strict quota. */
static int refuse_growth(struct sql *sql, int64_t project, const struct limit *limit, const struct disk_total *used,
                         int64_t growth, struct error *err)
{
    const char *parts = "";
    refuse_exceeded(sql, project, limit, err);
    if (limit->quota < QUOTA_CPU) {
        return error_hint(err, "it has %lld of %s", (long long)used->sum, limit->text);
    }
    for (enum usage_part part = 0; part < USAGE_PARTS && limit->is_strict; part++) {
        if (used->parts[part] > 0) {
            parts = arena_printf(limit->arena, "%s%s%s %s", parts, str_empty(parts) ? " (in use: " : ", ",
                                 disk_usage_part_name(part), amount_text(limit, used->parts[part]));
        }
    }
    const char *end = str_empty(parts) ? "" : ")";
    if (used->sum > limit->amount) {
        return error_hint(err, "nothing is left, and the project is %s over it%s%s",
                          amount_text(limit, used->sum - limit->amount), parts, end);
    }
    const int64_t left = limit->amount - used->sum;
    const char *needed = amount_text(limit, growth);
    if (str_eq(needed, amount_text(limit, left))) { /* both are rounded */
        return error_hint(err, "this needs %s, which is %s more than is left%s%s", needed,
                          amount_text(limit, growth - left), parts, end);
    }
    return error_hint(err, "this needs %s, and %s is left%s%s", needed, amount_text(limit, left), parts, end);
}

typedef int limit_fn(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err);

/* Calls `check` for each limit that the project sets on instances and volumes, until one fails. */
static int each_limit(struct sql *sql, int64_t project, limit_fn *check, const void *ud, const char *change,
                      struct error *err)
{
    int status = STATUS_OK;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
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
        limit.arena = &arena;
        status = limit.quota == QUOTA_DISK ? disk_usage_is_strict(sql, project, &limit.is_strict, err) : STATUS_OK;
        if (status == STATUS_OK) {
            status = check(sql, project, &limit, ud, err);
        }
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

/* Checks that the stored total can grow by `growth`. */
static int check_total(struct sql *sql, int64_t project, const struct limit *limit, int64_t growth, struct error *err)
{
    struct disk_total used;
    if (total_of(sql, project, limit, REQUIRE_NOTHING, &used, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_usage_add(used.sum, growth) > limit->amount ? refuse_growth(sql, project, limit, &used, growth, err)
                                                            : STATUS_OK;
}

/* ---- schedules ---- */

static bool changes_keys(const struct settings *one, const struct settings *other, const char *prefix)
{
    for (size_t i = 0; i < one->count; i++) {
        const struct setting *setting = &one->items[i];
        if (str_prefix(setting->key, prefix) && !str_eq(setting->value, settings_get(other, setting->key))) {
            return true;
        }
    }
    return false;
}

static bool changes_schedule(const struct settings *before, const struct settings *after, const char *prefix,
                             const char *key)
{
    const char *schedule = settings_get(after, key);
    return !str_empty(schedule) && !str_eq(schedule, "@never") &&
           (changes_keys(before, after, prefix) || changes_keys(after, before, prefix));
}

/* The schedules of a project that is over its quota go on without a check, so they must not be extended then. */
static bool changes_schedules(const struct settings *before, const struct settings *after)
{
    const char *target = settings_get(after, "backups.target");
    return changes_schedule(before, after, "snapshots.", "snapshots.schedule") ||
           ((str_empty(target) || str_eq(target, "@member")) &&
            changes_schedule(before, after, "backups.", "backups.schedule"));
}

/* ---- instances ---- */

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
    struct disk_usage_list usage;
    if (disk_usage_load(sql, project, false, limit->arena, &usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t k = 0; k < usage.count; k++) {
        const struct counted_disk *disk = &usage.disks[k];
        const bool may_count = disk->is_volume && disk->is_left && covers_pool(limit, disk->pool);
        bool attached = false;
        for (size_t i = 0; i < claims->count && !attached && may_count; i++) {
            attached = attaches_volume(claims->items[i].after, disk->pool, disk->name) &&
                       !attaches_volume(claims->items[i].before, disk->pool, disk->name);
        }
        *claimed = disk_usage_add(*claimed, attached ? disk->size : 0);
    }
    return STATUS_OK;
}

/* For the project whose volumes the instances of another project use. */
static int check_lent_volumes(struct sql *sql, int64_t project, const struct limit *limit, const void *ud,
                              struct error *err)
{
    int64_t claimed = 0;
    if (limit->quota == QUOTA_DISK && !limit->is_strict &&
        add_left_volumes(sql, project, limit, ud, &claimed, err) != STATUS_OK) {
        return (int)err->code;
    }
    return claimed > 0 ? check_total(sql, project, limit, claimed, err) : STATUS_OK;
}

static int64_t replicas_of(const struct spec *expanded)
{
    return expanded != NULL ? disk_usage_number(settings_get(&expanded->config, "replica.members")) : 0;
}

/* What a strict quota counts for an instance with these settings. `stored` is its root disk today, and is empty for a
 * new instance. A smaller size releases nothing before it is in effect. */
static int64_t instance_bytes(struct sql *sql, const struct limit *limit, const struct disk_usage_list *usage,
                              struct counted_disk stored, const struct spec *expanded)
{
    const struct device_settings *root = expanded != NULL ? root_device(&expanded->devices) : NULL;
    if (root == NULL) {
        return 0;
    }
    const int64_t size = amount_of(QUOTA_DISK, instance_value(expanded, QUOTA_DISK)), replicas = replicas_of(expanded);
    stored.size = size > stored.size ? size : stored.size;
    stored.replicas = replicas > 0 && disk_usage_replicates(sql, settings_get(&root->options, "pool")) ? replicas : 0;
    int64_t bytes = counts_instance(limit, expanded) ? disk_usage_of(&stored, true).sum : 0;
    for (size_t i = 0; i < usage->count && replicas > 0; i++) {
        struct counted_disk volume = usage->disks[i];
        if (volume.is_volume && covers_pool(limit, volume.pool) && (stored.id == 0 || volume.member == stored.member) &&
            attaches_volume(expanded, volume.pool, volume.name) && disk_usage_replicates(sql, volume.pool)) {
            volume.replicas = replicas;
            volume.is_left = false;
            bytes = disk_usage_add(bytes, disk_usage_of(&volume, true).parts[USAGE_REPLICAS]);
        }
    }
    return bytes;
}

static bool concerns_disks(const struct quota_claim *claim)
{
    return claim->before == NULL || replicas_of(claim->before) != replicas_of(claim->after) ||
           !devices_same(&claim->before->devices, &claim->after->devices);
}

/* An instance that enters the project comes alone, and brings what it has in its present one. */
static int load_usage_of(struct sql *sql, int64_t project, const struct quota_claim *claim, struct arena *arena,
                         struct disk_usage_list *out, struct error *err)
{
    if (claim->before == NULL && claim->id != 0 &&
        sql_get_int(sql, &project, err, "SELECT coalesce((SELECT project_id FROM instances WHERE id = ?1), ?2)", "ii",
                    claim->id, project) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_usage_load(sql, project, true, arena, out, err);
}

static int check_strict_claims(struct sql *sql, int64_t project, const struct limit *limit, const struct claims *claims,
                               struct error *err)
{
    struct disk_usage_list usage = {};
    int64_t released = 0, claimed = 0;
    bool schedules = false;
    for (size_t i = 0; i < claims->count; i++) {
        const struct quota_claim *claim = &claims->items[i];
        schedules = schedules || (claim->before != NULL && counts_instance(limit, claim->after) &&
                                  changes_schedules(&claim->before->config, &claim->after->config));
        if (!concerns_disks(claim)) {
            continue;
        }
        if (!usage.is_strict && load_usage_of(sql, project, claim, limit->arena, &usage, err) != STATUS_OK) {
            return (int)err->code;
        }
        const struct counted_disk *found = disk_usage_find(&usage, false, claim->id);
        const struct counted_disk stored = found != NULL ? *found : (struct counted_disk){};
        released = disk_usage_add(released, instance_bytes(sql, limit, &usage, stored, claim->before));
        claimed = disk_usage_add(claimed, instance_bytes(sql, limit, &usage, stored, claim->after));
    }
    const int64_t growth = claimed > released ? claimed - released : 0;
    return growth > 0 || schedules ? check_total(sql, project, limit, growth, err) : STATUS_OK;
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
        released = disk_usage_add(released, amount_of(quota, before));
        claimed = disk_usage_add(claimed, amount_of(quota, after));
    }
    if (limit->is_strict) {
        return check_strict_claims(sql, project, limit, claims, err);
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

/* ---- volumes ---- */

/* Sets *out to the stored volume, wherever it is. It stays unchanged for a new one. */
static int load_volume(struct sql *sql, int64_t id, struct arena *arena, struct counted_disk *out, struct error *err)
{
    struct disk_usage_list usage;
    int64_t project = 0;
    if (sql_get_int(sql, &project, err, "SELECT coalesce(max(project_id), 0) FROM storage_volumes WHERE id = ?1", "i",
                    id) != STATUS_OK ||
        disk_usage_load(sql, project, true, arena, &usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct counted_disk *found = disk_usage_find(&usage, true, id);
    if (found != NULL) {
        *out = *found;
    }
    return STATUS_OK;
}

static int check_volume(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    const struct quota_volume_claim *claim = ud;
    bool counted = false, counts = false;
    if (counts_pool(sql, limit, claim->pool_before, &counted, err) != STATUS_OK ||
        counts_pool(sql, limit, claim->pool_after, &counts, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *before = settings_get(claim->before, "size"), *after = settings_get(claim->after, "size");
    const bool schedules = limit->is_strict && changes_schedules(claim->before, claim->after);
    if (!counts || (counted && str_eq(before, after))) {
        return counts && schedules ? check_total(sql, project, limit, 0, err) : STATUS_OK;
    }
    if (amount_of(QUOTA_DISK, after) == 0) {
        return refuse_without_size(sql, project, limit, true, claim->name, after, err);
    }
    struct counted_disk disk = {.size = amount_of(QUOTA_DISK, before)};
    if (limit->is_strict && load_volume(sql, claim->id, limit->arena, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t released = counted ? disk_usage_of(&disk, limit->is_strict).sum : 0;
    disk.size = amount_of(QUOTA_DISK, after);
    const int64_t growth = disk_usage_of(&disk, limit->is_strict).sum - released;
    return growth > 0 || schedules ? check_total(sql, project, limit, growth > 0 ? growth : 0, err) : STATUS_OK;
}

int quota_check_volume(struct sql *sql, int64_t project, const struct quota_volume_claim *claim, struct error *err)
{
    return each_limit(sql, project, check_volume, claim, claim->pool_before == 0 ? "volume creation" : "volume update",
                      err);
}

/* ---- stored totals ---- */

static int check_stored(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    struct disk_total used;
    if (total_of(sql, project, limit, REQUIRE_AMOUNT, &used, err) != STATUS_OK) {
        return (int)err->code;
    }
    return used.sum > limit->amount ? refuse_growth(sql, project, limit, &used, 0, err) : STATUS_OK;
}

int quota_check(struct sql *sql, int64_t project, const char *change, struct error *err)
{
    return each_limit(sql, project, check_stored, NULL, change, err);
}

struct comparison {
    const struct quota_write *write;
    int64_t project;
    struct disk_usage_list before, after; /* empty unless the quota is strict */
};

/* The total without the disks that the write creates. They have their rows already, but a refusal removes them. */
static struct disk_total total_of_others(const struct comparison *in, const struct limit *limit)
{
    struct disk_usage_list others = in->before;
    others.disks = arena_alloc(limit->arena, (others.count + 1) * sizeof *others.disks);
    others.count = 0;
    for (size_t i = 0; i < in->before.count; i++) {
        const struct counted_disk *disk = &in->before.disks[i];
        const struct counted_disk *next =
            disk->is_unfinished ? disk_usage_find(&in->after, disk->is_volume, disk->id) : NULL;
        if (next == NULL || (next->is_unfinished && disk_usage_of(next, true).sum == disk_usage_of(disk, true).sum)) {
            others.disks[others.count++] = *disk;
        }
    }
    return disk_usage_total(&others, limit->pool);
}

/* A failover must not end the schedules, so they do not see the copies that it has left. */
static int check_growth(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    const struct comparison *in = ud;
    const struct disk_total before = disk_usage_total(&in->before, limit->pool);
    const struct disk_total after = disk_usage_total(&in->after, limit->pool);
    const int64_t ignored = in->write->is_scheduled ? before.parts[USAGE_LOST] : 0;
    const bool goes_on = in->write->is_scheduled && before.sum - ignored > limit->amount;
    if (!limit->is_strict || goes_on || after.sum <= before.sum || after.sum - ignored <= limit->amount) {
        return STATUS_OK;
    }
    const struct disk_total others = total_of_others(in, limit);
    return refuse_growth(sql, project, limit, &others, after.sum - others.sum, err);
}

static int begin_comparison(struct sql *sql, struct comparison *in, struct arena *arena, struct error *err)
{
    bool is_strict = false;
    if (disk_usage_is_strict(sql, in->project, &is_strict, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_strict ? disk_usage_load(sql, in->project, true, arena, &in->before, err) : STATUS_OK;
}

static int end_comparison(struct sql *sql, struct comparison *in, struct arena *arena, struct error *err)
{
    if (!in->before.is_strict) {
        return STATUS_OK;
    }
    if (disk_usage_load(sql, in->project, true, arena, &in->after, err) != STATUS_OK) {
        return (int)err->code;
    }
    return each_limit(sql, in->project, check_growth, in, in->write->change, err);
}

int quota_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct quota_write *write = ud;
    struct comparison own = {.write = write}, lender = {.write = write};
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (sql_get_int(sql, &own.project, err, "SELECT coalesce(max(id), 0) FROM projects WHERE name = ?1", "s",
                    project_or_default(write->project)) != STATUS_OK) {
        return (int)err->code;
    }
    lender.project = project_of_feature(sql, own.project, "features.storage.volumes");
    if (begin_comparison(sql, &own, &arena, err) != STATUS_OK ||
        (lender.project != own.project && begin_comparison(sql, &lender, &arena, err) != STATUS_OK) ||
        write->fn(sql, write->ud, result, err) != STATUS_OK || end_comparison(sql, &own, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return end_comparison(sql, &lender, &arena, err);
}

/* ---- what is left ---- */

struct remainder {
    const char *pool;
    int64_t of_project, of_pools; /* QUOTA_NONE without such limits */
    bool has_pool;                /* `pool` has a limit */
};

/* A limit of 0 only excludes its pool. */
static int add_remainder(struct sql *sql, int64_t project, const struct limit *limit, const void *ud, struct error *err)
{
    struct remainder *out = *(struct remainder *const *)ud;
    struct disk_usage_list usage;
    if (limit->quota != QUOTA_DISK || (limit->pool != NULL && (!limit->is_strict || limit->amount == 0))) {
        return STATUS_OK;
    }
    if (disk_usage_load(sql, project, limit->is_strict, limit->arena, &usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t images = limit->is_strict ? 0 : usage.images;
    const int64_t used = disk_usage_add(disk_usage_total(&usage, limit->pool).sum, images);
    const int64_t left = used < limit->amount ? limit->amount - used : 0;
    if (limit->pool == NULL) {
        out->of_project = left;
    } else {
        out->of_pools = disk_usage_add(out->of_pools != QUOTA_NONE ? out->of_pools : 0, left);
        out->has_pool = out->has_pool || str_eq(out->pool, limit->pool);
    }
    return STATUS_OK;
}

int quota_left_for_pool(struct sql *sql, int64_t project, const char *pool, int64_t *bytes, struct error *err)
{
    struct remainder left = {.pool = pool, .of_project = QUOTA_NONE, .of_pools = QUOTA_NONE};
    const int status = each_limit(sql, project, add_remainder, &(struct remainder *){&left}, NULL, err);
    *bytes = left.of_project != QUOTA_NONE || (!str_empty(pool) && !left.has_pool) ? left.of_project : left.of_pools;
    return status;
}

int quota_left(struct sql *sql, int64_t project, int64_t *bytes, struct error *err)
{
    int64_t limit = 0, images = 0;
    if (quota_left_for_pool(sql, project, NULL, bytes, err) != STATUS_OK ||
        quota_limit(sql, project, QUOTA_DISK, &limit, err) != STATUS_OK ||
        disk_usage_of_images(sql, project, &images, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (limit == QUOTA_NONE && *bytes != QUOTA_NONE) { /* no pool has counted them */
        *bytes = *bytes > images ? *bytes - images : 0;
    }
    return STATUS_OK;
}

int quota_of_pool(struct sql *sql, int64_t project, int64_t pool, int64_t *bytes, struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT value FROM projects_config WHERE project_id = ?1 AND key IN ('limits.disk', (SELECT '" QUOTA_POOL_PREFIX
        "' || name FROM storage_pools WHERE id = ?2)) AND EXISTS (" STRICT_QUOTA_PROJECTS " AND project_id = ?1)",
        "ii", project, pool);
    *bytes = 0;
    while (sql_next(s)) {
        const int64_t amount = amount_of(QUOTA_DISK, sql_text(s, 0)), limit = amount > 0 ? amount : 1;
        *bytes = *bytes == 0 || limit < *bytes ? limit : *bytes;
    }
    return sql_done(s, err);
}
