/* Snapshots come and go on schedules, so a recovered database lists some that were deleted, and lacks the later ones.
 * The search of a pool corrects the rows where a volume's description and the pool's list of volumes agree. See
 * found.h. */
#include "found.h"

#include "server/model/sql_values.h"

struct listed_snapshot {
    int64_t id;
    const char *volume;
    bool is_complete;
};

/* A root or custom volume that the database lists. */
struct snapshot_parent {
    Covey__Internal__V1__VolumeSpec spec;
    int64_t id;
    struct listed_snapshot *rows; /* from before the pool was listed */
    size_t row_count;
    struct description description;
};

#define PARENTS                                                                                                        \
    "(SELECT 0 AS kind, id, coalesce(nullif(volume, ''), (SELECT value FROM instances_config"                          \
    " WHERE key = 'volatile.uuid' AND instance_id = i.id), '') AS volume, node_id, storage_pool_id FROM instances i"   \
    " UNION ALL SELECT 1, id, volume, node_id, storage_pool_id FROM storage_volumes"                                   \
    " WHERE type = " SQL_VOLUME_CUSTOM " AND term = 0)"
#define SNAPSHOTS                                                                                                      \
    "(SELECT 0 AS kind, instance_id AS parent, id, volume, name, operation FROM instances_snapshots"                   \
    " UNION ALL SELECT 1, storage_volume_id, id, volume, name, operation FROM storage_volumes_snapshots)"
static_assert(VOLUME_ROOT == 0 && VOLUME_CUSTOM == 1, "numbers in PARENTS and SNAPSHOTS");

/* ---- reading ---- */

static int read_rows(struct sql *sql, struct snapshot_parent *parent, struct arena *arena, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT id, volume, operation = '' FROM " SNAPSHOTS " WHERE kind = ?1 AND parent = ?2", "ii",
                  (int64_t)parent->spec.kind, parent->id);
    while (sql_next(row)) {
        parent->rows = arena_grow(arena, parent->rows, parent->row_count, sizeof *parent->rows);
        parent->rows[parent->row_count++] =
            (struct listed_snapshot){sql_int(row, 0), arena_strdup(arena, sql_text(row, 1)), sql_int(row, 2) != 0};
    }
    return sql_done(row, err);
}

static int read_parents(struct sql *sql, void *ud, struct error *err)
{
    struct snapshot_search *in = ud;
    struct sql_stmt *row =
        sql_query(sql, "SELECT kind, id, volume FROM " PARENTS " WHERE node_id = ?1 AND storage_pool_id = ?2", "ii",
                  (int64_t)in->member, in->pool_id);
    in->parents = NULL;
    in->count = 0;
    while (sql_next(row)) {
        struct snapshot_parent one = {.spec = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT, .id = sql_int(row, 1)};
        one.spec.kind = (Covey__Internal__V1__VolumeKind)sql_int(row, 0);
        one.spec.id = arena_strdup(in->arena, sql_text(row, 2));
        one.spec.pool = in->pool;
        in->parents = arena_grow(in->arena, in->parents, in->count, sizeof one);
        in->parents[in->count++] = one;
    }
    int status = sql_done(row, err);
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = read_rows(sql, &in->parents[i], in->arena, err);
    }
    return status;
}

int snapshot_search_read(struct snapshot_search *search, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_parents, search, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < search->count; i++) {
        struct snapshot_parent *one = &search->parents[i];
        struct error why = ERROR_INIT; /* a volume without a readable description keeps its rows */
        const int status = description_fetch(search->member, &one->spec, search->arena, &one->description, &why);
        if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED) {
            *err = why;
            return status;
        }
    }
    return STATUS_OK;
}

void snapshot_search_free(struct snapshot_search *search)
{
    for (size_t i = 0; i < search->count; i++) {
        json_decref(search->parents[i].description.about);
    }
}

/* ---- correcting ---- */

static json_t *described_ids(const struct snapshot_parent *parent)
{
    return json_object_get(json_object_get(parent->description.about, ABOUT_OWN), ABOUT_SNAPSHOTS);
}

static bool is_described(const struct snapshot_parent *parent, const char *volume)
{
    const char *name = NULL;
    json_t *id = NULL;
    json_object_foreach(described_ids(parent), name, id)
    {
        if (str_eq(json_string_value(id), volume)) {
            return true;
        }
    }
    return false;
}

static bool had_row(const struct snapshot_parent *parent, const char *volume)
{
    for (size_t i = 0; i < parent->row_count; i++) {
        if (str_eq(parent->rows[i].volume, volume)) {
            return true;
        }
    }
    return false;
}

static int drop_deleted(struct sql *sql, const struct snapshot_search *in, const struct snapshot_parent *parent,
                        struct error *err)
{
    for (const struct listed_snapshot *row = parent->rows; row != parent->rows + parent->row_count; row++) {
        if (!row->is_complete || is_described(parent, row->volume) ||
            !found_is_missing(in->found, in->member, in->pool_id, row->volume)) {
            continue;
        }
        const int status = parent->spec.kind == VOLUME_ROOT
                               ? snapshots_drop(sql, &(struct snapshot_filter){.id = row->id}, NULL, err)
                               : volume_snapshots_drop(sql, &(struct volume_snapshot_filter){.id = row->id}, NULL, err);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int add_if_unlisted(struct sql *sql, const struct snapshot_search *in, const struct snapshot_parent *parent,
                           struct described_snapshot snapshot, struct error *err)
{
    int64_t users = 0, namesakes = 0;
    if (snapshot.volume == NULL || had_row(parent, snapshot.volume) ||
        found_is_missing(in->found, in->member, in->pool_id, snapshot.volume)) {
        return STATUS_OK;
    }
    if (sql_get_int(sql, &users, err,
                    "SELECT count(*) FROM (SELECT volume FROM " SNAPSHOTS " UNION ALL SELECT volume FROM volume_copies"
                    " UNION ALL SELECT volume FROM instances_replicas"
                    " UNION ALL SELECT volume FROM instances_replicas_parts) WHERE volume = ?1",
                    "s", snapshot.volume) != STATUS_OK ||
        sql_get_int(sql, &namesakes, err,
                    "SELECT count(*) FROM " SNAPSHOTS " WHERE kind = ?1 AND parent = ?2 AND name = ?3", "iis",
                    (int64_t)parent->spec.kind, parent->id, snapshot.name) != STATUS_OK) {
        return (int)err->code;
    }
    if (users > 0) {
        return STATUS_OK;
    }
    if (namesakes > 0) { /* that one has been renamed since */
        snapshot.name = arena_printf(in->arena, "%s-%.8s", snapshot.name, snapshot.volume);
    }
    struct error why = ERROR_INIT;
    const int status = import_snapshot(sql, &snapshot, in->arena, &why);
    if (status == STATUS_OK || status == STATUS_INVALID_ARGUMENT) { /* one bad description must not hold up the pool */
        log_info("snapshot.found", "volume=%s error=\"%s\"", snapshot.volume, why.text);
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static int correct_rows(struct sql *sql, const struct snapshot_search *in, const struct snapshot_parent *parent,
                        struct error *err)
{
    const json_t *items = described_snapshots(&parent->description, parent->spec.kind);
    int64_t rows = 0; /* 0 if it has been moved or deleted during the search */
    int status =
        sql_get_int(sql, &rows, err, "SELECT count(*) FROM " PARENTS " WHERE kind = ?1 AND id = ?2 AND volume = ?3",
                    "iis", (int64_t)parent->spec.kind, parent->id, parent->spec.id);
    if (status != STATUS_OK || rows == 0) {
        return status;
    }
    status = drop_deleted(sql, in, parent, err);
    for (size_t i = 0; i < json_array_size(items) && status == STATUS_OK; i++) {
        status = add_if_unlisted(sql, in, parent,
                                 described_snapshot_at(&parent->description, parent->spec.kind, parent->id, i), err);
    }
    return status;
}

int snapshot_search_write(struct sql *sql, const struct snapshot_search *search, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < search->count && status == STATUS_OK; i++) {
        if (json_is_object(described_ids(&search->parents[i]))) {
            status = correct_rows(sql, search, &search->parents[i], err);
        }
    }
    return status;
}
