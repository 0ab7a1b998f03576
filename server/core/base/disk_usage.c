/* See disk_usage.h. An instance's settings are expanded in SQL: its own value overrides that of the last profile with
 * the key, and a device overrides the whole device of the same name. */
#include "disk_usage.h"

#include "proto/core/size.h"
#include "quota.h"
#include "server/model/devices/volume_source.h"
#include "server/model/instances/change_parts.h"
#include "server/model/sql_values.h"
#include <stdckdint.h>

/* ---- queries ---- */

#define OPTION(key)                                                                                                    \
    "CASE own WHEN 1 THEN (SELECT value FROM instances_devices_config WHERE instance_device_id = device AND key = "    \
    "'" key "') ELSE (SELECT value FROM profiles_devices_config WHERE profile_device_id = device AND key = '" key      \
    "') END"
#define EXISTING "i.project_id = ?1 AND i.phase <> " SQL_PHASE_DELETING
#define IS_LOCAL(pool) pool ".driver NOT IN ('ceph', 'cephfs', 'nfs')"
#define REPLICAS "CAST(coalesce(" QUOTA_SQL_SETTING("'replica.members'") ", 0) AS INTEGER)"

/* A project that has used up its quota must still get its data out, so its first backup that expires within about a
 * day is free. Clients create such a backup for an export. */
#define EXPORT                                                                                                         \
    "(SELECT min(b.id) FROM backups b LEFT JOIN instances i ON i.id = b.instance_id"                                   \
    " LEFT JOIN storage_volumes v ON v.id = b.storage_volume_id WHERE coalesce(i.project_id, v.project_id) = ?1"       \
    " AND b.expiry_date BETWEEN 1 AND b.creation_date + 25 * 3600 * 1000000000)"
/* The bytes of measured snapshots, the number of the others, and the bytes of backups. An unfinished snapshot or backup
 * is admitted when it is complete. */
#define COPIES(table, owner)                                                                                           \
    "(SELECT total(max(bytes, 0)) FROM " table " WHERE " owner "),"                                                    \
    " (SELECT count(*) FROM " table " WHERE " owner " AND coalesce(bytes, -1) < 0 AND operation = ''),"                \
    " (SELECT total(size) FROM backups WHERE " owner " AND operation = '' AND id IS NOT " EXPORT ")"

enum column {
    COLUMN_ID,
    COLUMN_MEMBER,
    COLUMN_NAME,
    COLUMN_SIZE,
    COLUMN_POOL,
    COLUMN_LEFT,
    COLUMN_SNAPSHOTS,
    COLUMN_UNMEASURED,
    COLUMN_BACKUPS,
    COLUMN_REPLICAS,
    COLUMN_STATES,
    COLUMN_SIZE_IN_EFFECT,
    COLUMN_UNFINISHED,
};

static_assert(CHANGE_SIZE == 4 && CHANGE_SHRINK == 8);
// clang-format off
static const char roots_query[] =
    "WITH every AS (SELECT i.id AS instance, d.name AS name, d.id AS device, 1 AS own, 9223372036854775807 AS place"
    " FROM instances i JOIN instances_devices d ON d.instance_id = i.id WHERE " EXISTING
    " UNION ALL SELECT i.id, d.name, d.id, 0, p.apply_order FROM instances i"
    " JOIN instances_profiles p ON p.instance_id = i.id JOIN profiles_devices d ON d.profile_id = p.profile_id"
    " WHERE " EXISTING "), counting AS (SELECT instance, device, own, max(place) FROM every GROUP BY instance, name)"
    " SELECT i.id, i.node_id, i.name, " OPTION("size") ", " OPTION("pool") ", NOT (" QUOTA_SQL_COUNTS "), "
    COPIES("instances_snapshots", "instance_id = i.id") ","
    " (SELECT " REPLICAS " FROM storage_pools o WHERE o.id = i.storage_pool_id AND " IS_LOCAL("o") "),"
    " (SELECT total(bytes) FROM saved_states WHERE instance_id = i.id),"
    " (SELECT in_effect FROM instances_pending_items JOIN instances_changes USING (instance_id)"
    " WHERE instance_id = i.id AND part = 4 AND parts & 8), i.phase = " SQL_PHASE_CREATING
    " FROM counting JOIN instances i ON i.id = instance"
    " WHERE " OPTION("path") " = '/' AND " OPTION("type") " = 'disk' ORDER BY i.name";
// clang-format on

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
    " AND key = 'features.storage.volumes' AND lower(value) IN ('false', '0', 'no', 'off')))) AND " QUOTA_SQL_COUNTS
/* A failover has left the volume, its instance does not count yet, and no instance that counts attaches it. */
#define IS_LEFT                                                                                                        \
    "CASE WHEN EXISTS (SELECT 1 FROM storage_volumes_config m JOIN instances_config c"                                 \
    " ON c.instance_id = CAST(m.value AS INTEGER) AND c.key = m.key WHERE m.storage_volume_id = v.id"                  \
    " AND m.key = '" QUOTA_LEFT "')"                                                                                   \
    " THEN NOT EXISTS (SELECT 1 FROM " OWN_DEVICES " JOIN instances i ON i.id = d.instance_id" COUNTED_USER ")"        \
    " AND NOT EXISTS (SELECT 1 FROM " PROFILE_DEVICES " JOIN instances_profiles p ON p.profile_id = d.profile_id"      \
    " JOIN instances i ON i.id = p.instance_id" COUNTED_USER ") ELSE 0 END"
// clang-format off
static const char volumes_query[] =
    "SELECT v.id, v.node_id, v.name,"
    " (SELECT value FROM storage_volumes_config WHERE storage_volume_id = v.id AND key = 'size'), o.name, " IS_LEFT ", "
    COPIES("storage_volumes_snapshots", "storage_volume_id = v.id") ","
    " (SELECT total(" REPLICAS ") FROM instances i WHERE " IS_LOCAL("o") " AND " EXISTING
    " AND i.id IN (SELECT instance_id FROM instances_disks WHERE storage_volume_id = v.id)), 0, NULL, v.term <> 0"
    " FROM storage_volumes v JOIN storage_pools o ON o.id = v.storage_pool_id"
    " WHERE v.project_id = ?1 AND v.type = " SQL_VOLUME_CUSTOM " ORDER BY v.name";
// clang-format on

int disk_usage_is_strict(struct sql *sql, int64_t project, bool *is_strict, struct error *err)
{
    int64_t found = 0;
    const int status =
        sql_get_int(sql, &found, err, "SELECT EXISTS (" STRICT_QUOTA_PROJECTS " AND project_id = ?1)", "i", project);
    *is_strict = found != 0;
    return status;
}

static struct counted_disk read_disk(struct sql_stmt *s, bool is_strict, struct arena *arena)
{
    const char *text = sql_null(s, COLUMN_SIZE) ? NULL : arena_strdup(arena, sql_text(s, COLUMN_SIZE));
    const int64_t size = disk_usage_number(text);
    const int64_t in_effect = is_strict ? disk_usage_number(sql_text(s, COLUMN_SIZE_IN_EFFECT)) : 0;
    return (struct counted_disk){.id = sql_int(s, COLUMN_ID),
                                 .member = (uint64_t)sql_int(s, COLUMN_MEMBER),
                                 .name = arena_strdup(arena, sql_text(s, COLUMN_NAME)),
                                 .pool = arena_strdup(arena, sql_text(s, COLUMN_POOL)),
                                 .size_text = text,
                                 .is_left = sql_int(s, COLUMN_LEFT) != 0,
                                 .is_unfinished = sql_int(s, COLUMN_UNFINISHED) != 0,
                                 .size = size > in_effect ? size : in_effect,
                                 .snapshots = sql_int(s, COLUMN_SNAPSHOTS),
                                 .unmeasured = sql_int(s, COLUMN_UNMEASURED),
                                 .backups = sql_int(s, COLUMN_BACKUPS),
                                 .states = sql_int(s, COLUMN_STATES),
                                 .replicas = sql_int(s, COLUMN_REPLICAS)};
}

static int load_disks(struct sql *sql, int64_t project, bool of_volumes, struct arena *arena,
                      struct disk_usage_list *out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, of_volumes ? volumes_query : roots_query, "i", project);
    while (sql_next(s)) {
        out->disks = arena_grow(arena, out->disks, out->count, sizeof *out->disks);
        out->disks[out->count] = read_disk(s, out->is_strict, arena);
        out->disks[out->count++].is_volume = of_volumes;
    }
    return sql_done(s, err);
}

int disk_usage_load(struct sql *sql, int64_t project, bool is_strict, struct arena *arena, struct disk_usage_list *out,
                    struct error *err)
{
    *out = (struct disk_usage_list){.is_strict = is_strict};
    if (load_disks(sql, project, true, arena, out, err) != STATUS_OK ||
        load_disks(sql, project, false, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk_usage_of_images(sql, project, &out->images, err);
}

int disk_usage_of_images(struct sql *sql, int64_t project, int64_t *bytes, struct error *err)
{
    return sql_get_int(
        sql, bytes, err,
        "SELECT coalesce(sum(size), 0) FROM images WHERE project_id = ?1 OR (cached_for = ?1 AND cached)", "i",
        project);
}

bool disk_usage_replicates(struct sql *sql, const char *pool)
{
    int64_t is_local = 1;
    return sql_get_int(sql, &is_local, ERROR_IGNORED, "SELECT " IS_LOCAL("o") " FROM storage_pools o WHERE name = ?1",
                       "s", pool) != STATUS_OK ||
           is_local != 0;
}

/* ---- sums ---- */

const struct counted_disk *disk_usage_find(const struct disk_usage_list *usage, bool is_volume, int64_t id)
{
    for (size_t i = 0; i < usage->count; i++) {
        if (usage->disks[i].id == id && usage->disks[i].is_volume == is_volume) {
            return &usage->disks[i];
        }
    }
    return NULL;
}

int64_t disk_usage_number(const char *text)
{
    int64_t number = 0;
    return size_parse(text, &number) == 0 ? number : 0;
}

int64_t disk_usage_add(int64_t a, int64_t b)
{
    int64_t sum = 0;
    return ckd_add(&sum, a, b) ? INT64_MAX : sum;
}

static int64_t multiply(int64_t a, int64_t b)
{
    int64_t product = 0;
    return ckd_mul(&product, a, b) ? INT64_MAX : product;
}

static void add_part(struct disk_total *total, enum usage_part part, int64_t bytes)
{
    total->parts[part] = disk_usage_add(total->parts[part], bytes);
    total->sum = disk_usage_add(total->sum, bytes);
}

struct disk_total disk_usage_of(const struct counted_disk *disk, bool is_strict)
{
    struct disk_total total = {};
    add_part(&total, USAGE_SIZES, disk->size);
    add_part(&total, USAGE_STATES, disk->states);
    if (!is_strict) {
        return disk->is_left ? (struct disk_total){} : total;
    }
    add_part(&total, USAGE_SNAPSHOTS, disk_usage_add(disk->snapshots, multiply(disk->unmeasured, disk->size)));
    const int64_t replica = disk_usage_add(disk->size, total.parts[USAGE_SNAPSHOTS]);
    add_part(&total, USAGE_REPLICAS, multiply(disk->replicas, replica));
    add_part(&total, USAGE_BACKUPS, disk->backups);
    return disk->is_left ? (struct disk_total){.parts[USAGE_LOST] = total.sum, .sum = total.sum} : total;
}

struct disk_total disk_usage_total(const struct disk_usage_list *usage, const char *pool)
{
    struct disk_total total = {};
    for (size_t i = 0; i < usage->count; i++) {
        const struct disk_total one = disk_usage_of(&usage->disks[i], usage->is_strict);
        const bool counts = pool == NULL || str_eq(pool, usage->disks[i].pool);
        for (enum usage_part part = 0; part < USAGE_PARTS && counts; part++) {
            add_part(&total, part, one.parts[part]);
        }
    }
    add_part(&total, USAGE_IMAGES, usage->is_strict && pool == NULL ? usage->images : 0);
    return total;
}

const char *disk_usage_part_name(enum usage_part part)
{
    static const char *const names[USAGE_PARTS] = {"sizes", "states",  "snapshots", "replicas",
                                                   "lost",  "backups", "images"};
    return names[part];
}
