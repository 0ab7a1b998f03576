/* See lost_disks.h. */
#include "lost_disks.h"

#include "server/core/base/quota.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/instances/move/replica_swap.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/volumes.h"

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum { ANSWER_MS = 20 * 1000 };

struct lost_copy {
    int64_t id;
    VolumeSpec **volumes; /* the root first */
    size_t count;
    struct known_place place;
    bool was_older, is_older;
};

struct lost_copies {
    struct arena *arena;
    uint64_t member;
    struct lost_copy *items;
    size_t count;
};

static int add_volume(struct sql *sql, struct lost_copy *copy, int64_t id, struct arena *arena, struct error *err)
{
    struct volume *volume = NULL;
    if (volume_load(sql, id, arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    copy->volumes = (VolumeSpec **)arena_grow(arena, (void *)copy->volumes, copy->count, sizeof(void *));
    return volume_spec(sql, volume, arena, &copy->volumes[copy->count++], err);
}

static int load_volumes(struct sql *sql, struct lost_copy *copy, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_load_id(sql, copy->id, arena, &instance, err) != STATUS_OK ||
        instance_agent_spec(sql, instance, arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    copy->volumes = (VolumeSpec **)arena_grow(arena, NULL, 0, sizeof(void *));
    copy->volumes[copy->count++] = root_volume(spec, arena);
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT v.id FROM storage_volumes v JOIN storage_volumes_config c ON c.storage_volume_id = v.id"
                  " WHERE c.key = ?1 AND c.value = CAST(?2 AS TEXT) AND v.node_id = ?3",
                  "sii", QUOTA_LEFT, copy->id, (int64_t)instance->member);
    while (sql_next(row)) {
        if (add_volume(sql, copy, sql_int(row, 0), arena, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

static int read_copies(struct sql *sql, void *ud, struct error *err)
{
    struct lost_copies *in = ud;
    struct arena *arena = in->arena;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT i.id, l.owner, l.sources, l.lineage, l.is_older FROM instances i"
                                     " JOIN instances_config c ON c.instance_id = i.id AND c.key = ?1"
                                     " LEFT JOIN instances_lost_places l ON l.lost_id = i.id"
                                     " WHERE i.node_id = ?2 AND i.phase = " SQL_PHASE_CREATED,
                                     "si", QUOTA_LEFT, (int64_t)in->member);
    while (sql_next(row)) {
        in->items = arena_grow(arena, in->items, in->count, sizeof *in->items);
        struct lost_copy *copy = &in->items[in->count++];
        *copy = (struct lost_copy){.id = sql_int(row, 0),
                                   .place = {.owner = arena_strdup(arena, sql_text(row, 1)),
                                             .sources = {.ids = arena_strdup(arena, sql_text(row, 2))},
                                             .lineage = arena_strdup(arena, sql_text(row, 3))},
                                   .was_older = sql_int(row, 4) != 0};
        if (load_volumes(sql, copy, arena, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

/* A former replica has no marks, but an older disk lacks its volumes, because each update gives them new IDs. */
static int examine_copy(struct agent_route route, struct lost_copy *copy, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < copy->count && !copy->is_older; i++) {
        if (pool_driver_remote(copy->volumes[i]->pool->driver)) {
            continue;
        }
        struct error why = ERROR_INIT;
        int status = replica_check_files(route, copy->volumes[i], true, &why);
        if (status == STATUS_OK) {
            status = source_places_check(route, &copy->place, copy->volumes[i], arena, &why);
        }
        copy->is_older = status == STATUS_NOT_FOUND || status == STATUS_DATA_LOSS;
        if (status != STATUS_OK && !copy->is_older) {
            *err = why;
            return status;
        }
    }
    return STATUS_OK;
}

static int write_result(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct lost_copy *copy = ud;
    if (sql_exec(sql, err,
                 "INSERT INTO instances_lost_places (lost_id, is_older) SELECT id, ?2 FROM instances WHERE id = ?1"
                 " ON CONFLICT (lost_id) DO UPDATE SET is_older = ?2",
                 "ii", copy->id, (int64_t)copy->is_older) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE warnings SET last_message = replace(last_message, ?2, ?3) WHERE ?1 ="
                    " (SELECT max(instance_id) FROM warnings_lost_copies WHERE warning_id = warnings.id)",
                    "iss", copy->id, copy->is_older ? WRITES_ARE_ON : WRITES_WERE_ON,
                    copy->is_older ? WRITES_WERE_ON : WRITES_ARE_ON);
}

bool lost_disks_examine(uint64_t member, struct arena *arena)
{
    struct lost_copies copies = {.arena = arena, .member = member};
    int status = scheduler_read(DB_LOCAL, read_copies, &copies);
    bool is_complete = status == STATUS_OK;
    const size_t count = is_complete ? copies.count : 0;
    for (size_t i = 0; i < count && status != STATUS_DEADLINE_EXCEEDED; i++) {
        struct lost_copy *copy = &copies.items[i];
        status = examine_copy(to_agent(member, arena, ANSWER_MS), copy, arena, ERROR_IGNORED);
        if (status == STATUS_OK && copy->is_older != copy->was_older) {
            status = daemon_write(the_daemon, NULL, write_result, copy, NULL, NULL, NULL, ERROR_IGNORED);
        }
        is_complete = is_complete && status == STATUS_OK;
    }
    return is_complete;
}
