/* Finds the snapshots that have lost their data with a disk. A restore in place does not keep them, because they would
 * hide the backup's snapshots of the same names, and make every later backup or move fail. See recover.h. */
#include "recover.h"

#include "server/cluster/agents.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/snapshots.h"

#include <stdlib.h>
#include <string.h>

enum { LIST_MS = 60000 };

struct owner { /* an instance or a volume that the restore may replace */
    const struct snapshot_table *table;
    int64_t id;
    uint64_t member;
    const Covey__Internal__V1__PoolSpec *pool;
    struct snapshot_row *rows;
    size_t count;
};

struct search {
    struct recovery *recovery;
    struct owner *owners;
    size_t count;
};

/* Only pools of these drivers can be created again under the rows of their objects. */
static bool can_lose_disk(const Covey__Internal__V1__PoolSpec *pool)
{
    return pool != NULL && (str_eq(pool->driver, "dir") || str_eq(pool->driver, "btrfs"));
}

static int add_owner(struct sql *sql, struct search *search, struct owner owner, struct error *err)
{
    struct arena *arena = search->recovery->arena;
    if (!can_lose_disk(owner.pool)) {
        return STATUS_OK;
    }
    struct sql_stmt *row =
        sql_query(sql,
                  arena_printf(arena, "SELECT id, name, volume FROM %s WHERE %s = ?1 AND operation = ''",
                               owner.table->name, owner.table->object_column),
                  "i", owner.id);
    while (sql_next(row)) {
        owner.rows = arena_grow(arena, owner.rows, owner.count, sizeof *owner.rows);
        owner.rows[owner.count++] = (struct snapshot_row){.id = sql_int(row, 0),
                                                          .object = owner.id,
                                                          .name = arena_strdup(arena, sql_text(row, 1)),
                                                          .volume = arena_strdup(arena, sql_text(row, 2))};
    }
    if (owner.count > 0) {
        search->owners = arena_grow(arena, search->owners, search->count, sizeof owner);
        search->owners[search->count++] = owner;
    }
    return sql_done(row, err);
}

static int add_volume(struct sql *sql, struct search *search, const struct volume *volume, struct error *err)
{
    Covey__Internal__V1__VolumeSpec *spec = NULL;
    for (size_t i = 0; i < search->count; i++) {
        if (search->owners[i].table == &volume_snapshot_table && search->owners[i].id == volume->id) {
            return STATUS_OK;
        }
    }
    if (volume_spec(sql, volume, search->recovery->arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_owner(sql, search, (struct owner){&volume_snapshot_table, volume->id, volume->member, spec->pool}, err);
}

static int add_volumes(struct sql *sql, struct search *search, const struct volume *volumes, size_t count,
                       struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        if (add_volume(sql, search, &volumes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int add_instance(struct sql *sql, struct search *search, struct error *err)
{
    const struct recovery *recovery = search->recovery;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct volume *attached = NULL;
    size_t count = 0;
    struct error why = ERROR_INIT;
    const int status = instance_load(sql, recovery->project, recovery->name, recovery->arena, &instance, &why);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    if (instance_agent_spec(sql, instance, recovery->arena, &spec, err) != STATUS_OK ||
        add_owner(sql, search, (struct owner){&instance_snapshot_table, instance->id, instance->member, spec->pool},
                  err) != STATUS_OK ||
        volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, recovery->arena,
                         &attached, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_volumes(sql, search, attached, count, err);
}

static int read_owners(struct sql *sql, void *ud, struct error *err)
{
    struct search *search = ud;
    const struct recovery *recovery = search->recovery;
    search->count = 0;
    if (recovery->root != NULL && add_instance(sql, search, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        const struct recovery_volume *part = &recovery->volumes[i];
        const struct volume_filter place = {.pool = part->former_pool,
                                            .name = recovery->root != NULL ? part->former_name : recovery->name};
        struct volume *found = NULL;
        size_t count = 0;
        if (recovery__find_volumes(sql, recovery, place, &found, &count, err) != STATUS_OK ||
            add_volumes(sql, search, found, count, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int by_id(const void *a, const void *b)
{
    return strcmp((*(Covey__Internal__V1__VolumeSpec *const *)a)->id,
                  (*(Covey__Internal__V1__VolumeSpec *const *)b)->id);
}

/* Without the host's list of the pool, nothing counts as lost. */
static void ask_host(struct recovery *recovery, const struct owner *owner)
{
    Covey__Internal__V1__ListVolumesResponse *there = NULL;
    if (agent_list_volumes(to_agent(owner->member, recovery->arena, LIST_MS), owner->pool, &there, ERROR_IGNORED) !=
        STATUS_OK) {
        return;
    }
    if (there->n_volumes > 0) {
        qsort((void *)there->volumes, there->n_volumes, sizeof(void *), by_id);
    }
    for (size_t i = 0; i < owner->count; i++) {
        const Covey__Internal__V1__VolumeSpec wanted = {.id = (char *)owner->rows[i].volume}, *key = &wanted;
        if (there->n_volumes == 0 ||
            bsearch((const void *)&key, (void *)there->volumes, there->n_volumes, sizeof(void *), by_id) == NULL) {
            recovery->empty_snapshots = arena_grow(recovery->arena, recovery->empty_snapshots, recovery->empty_count,
                                                   sizeof *recovery->empty_snapshots);
            recovery->empty_snapshots[recovery->empty_count++] = (struct empty_snapshot){owner->table, owner->rows[i]};
        }
    }
}

int recovery__find_empty_snapshots(struct recovery *recovery, struct error *err)
{
    struct search search = {.recovery = recovery};
    recovery->empty_count = 0;
    if (!recovery->request->in_place || recovery->request->host_is_off) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_owners, &search, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < search.count; i++) {
        ask_host(recovery, &search.owners[i]);
    }
    return STATUS_OK;
}

/* A snapshot that was renamed since the search keeps its row. */
static int drop_empty(struct sql *sql, const struct empty_snapshot *empty, int64_t *count, struct error *err)
{
    const struct snapshot_selection selection = {.id = empty->row.id, .name = empty->row.name, .operation = ""};
    return snapshot_rows_drop(sql, empty->table, selection, count, err);
}

int recovery__drop_empty_snapshots(struct sql *sql, struct recovery *recovery, const struct snapshot_table *table,
                                   int64_t object, const char *name, struct error *err)
{
    int64_t total = 0;
    for (size_t i = 0; i < recovery->empty_count; i++) {
        const struct empty_snapshot *empty = &recovery->empty_snapshots[i];
        int64_t count = 0;
        if (empty->table == table && empty->row.object == object && drop_empty(sql, empty, &count, err) != STATUS_OK) {
            return (int)err->code;
        }
        total += count;
    }
    if (total > 0) {
        recovery__note(recovery,
                       "The member has no data for %lld snapshot%s of %s. Only those that the backup has come back",
                       (long long)total, total == 1 ? "" : "s", name);
    }
    return STATUS_OK;
}

int recovery__has_snapshot(struct sql *sql, const struct recovery *recovery, const struct snapshot_table *table,
                           int64_t object, const char *name, bool *has, struct error *err)
{
    int64_t id = 0;
    const char *query = arena_printf(recovery->arena, "SELECT coalesce(max(id), 0) FROM %s WHERE %s = ?1 AND name = ?2",
                                     table->name, table->object_column);
    if (sql_get_int(sql, &id, err, query, "is", object, name) != STATUS_OK) {
        return (int)err->code;
    }
    *has = id != 0;
    for (size_t i = 0; i < recovery->empty_count && *has; i++) {
        *has = recovery->empty_snapshots[i].table != table || recovery->empty_snapshots[i].row.id != id;
    }
    return STATUS_OK;
}
