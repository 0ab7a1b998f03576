/* See copies.h. A volume is recorded before it is created, and the transaction that lets an object name it deletes the
 * record and records the former volume instead. After a crash at any moment, every volume is therefore either named or
 * recorded. Recorded volumes are removed as soon as their member can be reached: at once, or by the leader's sweep.
 *
 * IDs are used once, so a late removal finds nothing, even if a former leader sent it. Volumes that were being created
 * in an earlier epoch are left to server/ha/recovery, because a recovered database may be older than the volumes.
 * Thread: any. */
#include "copies.h"

#include "covey/internal/v1/agent.pb-c.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/operations/operations.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/pools/pools.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    STEP_COPIES = 4,       /* storage/schema/004_volume_copies.sql */
    STEP_KINDS = 7,        /* storage/schema/007_snapshots.sql: before it, all rows are roots */
    COPIES_ROUND_MAX = 64, /* rows in one read */
    REMOVE_MS = 600000,
    UPDATE_WAIT_MS = 60000, /* for a replica update that uses a pool that is being deleted */
    UPDATE_POLL_MS = 250,
};

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

struct removal_round {
    const char *uuid; /* of an owner; "" = all */
    uint64_t member;  /* 0 = all */
    int64_t pool;     /* 0 = all */
    int64_t after;    /* the last row that was read */
    struct arena *arena;
    struct copy {
        int64_t id, pool_id;
        uint64_t member;
        VolumeSpec *spec;
    } found[COPIES_ROUND_MAX];
    size_t count;
    bool orphans, earlier; /* such rows exist */
};

static VolumeSpec *spec_of_row(struct sql_stmt *s, int column, struct arena *arena)
{
    VolumeSpec *spec = arena_alloc(arena, sizeof *spec);
    covey__internal__v1__volume_spec__init(spec);
    spec->kind = (Covey__Internal__V1__VolumeKind)sql_int(s, column);
    spec->id = arena_strdup(arena, sql_text(s, column + 1));
    spec->project = arena_strdup(arena, sql_text(s, column + 2));
    spec->instance = arena_strdup(arena, sql_text(s, column + 3));
    spec->uuid = arena_strdup(arena, sql_text(s, column + 4));
    return spec;
}

static int read_removable(struct sql *sql, void *ud, struct error *err)
{
    static const char orphans[] =
        "SELECT count(*) FROM volume_copies WHERE operation <> '' AND operation NOT IN (SELECT uuid FROM operations)";
    struct removal_round *in = ud;
    int64_t orphan_count = 0, earlier_count = 0;
    bool known = false, kinds = false;
    in->count = 0;
    if (db_schema_has(sql, STEP_COPIES, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!known) {
        return STATUS_OK;
    }
    if (db_schema_has(sql, STEP_KINDS, &kinds, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *text =
        arena_printf(in->arena,
                     "SELECT id, node_id, storage_pool_id, %s, volume, project, name, uuid FROM volume_copies"
                     " WHERE operation = '' AND (?1 = '' OR uuid = ?1) AND id > ?2 AND (?3 = 0 OR node_id = ?3)"
                     " AND (?4 = 0 OR storage_pool_id = ?4) AND epoch = " COPIES_EPOCH " ORDER BY id",
                     kinds ? "kind" : "0");
    struct sql_stmt *s = sql_query(sql, text, "siii", in->uuid, in->after, (int64_t)in->member, in->pool);
    while (in->count < COPIES_ROUND_MAX && sql_next(s)) {
        if (member_online(the_daemon, (uint64_t)sql_int(s, 1))) {
            in->found[in->count++] = (struct copy){.id = sql_int(s, 0),
                                                   .member = (uint64_t)sql_int(s, 1),
                                                   .pool_id = sql_int(s, 2),
                                                   .spec = spec_of_row(s, 3, in->arena)};
        }
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->count; i++) {
        struct copy *copy = &in->found[i];
        if (pool_spec_of(sql, copy->pool_id, copy->member, &copy->spec->pool, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (sql_get_int(sql, &orphan_count, err, orphans, "") != STATUS_OK ||
        sql_get_int(sql, &earlier_count, err,
                    "SELECT count(*) FROM volume_copies WHERE operation = '' AND epoch < " COPIES_EPOCH,
                    "") != STATUS_OK) {
        return (int)err->code;
    }
    in->orphans = orphan_count > 0;
    in->earlier = earlier_count > 0;
    return STATUS_OK;
}

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM volume_copies WHERE id = ?1 AND operation = ''", "i", *(const int64_t *)ud);
}

/* Marks the volumes of operations that have ended without cleaning up. */
static int write_orphans(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE volume_copies SET operation = '' WHERE operation NOT IN (SELECT uuid FROM operations)", "");
}

static int remove_from_host(const struct copy *copy, struct arena *arena, struct error *err)
{
    const VolumeSpec *spec = copy->spec;
    if (spec->kind != VOLUME_ROOT) {
        return agent_delete_volume(to_agent(copy->member, arena, REMOVE_MS), spec, NULL, err);
    }
    Covey__Internal__V1__InstanceSpec instance = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    instance.pool = spec->pool;
    instance.project = spec->project;
    instance.name = spec->instance;
    instance.uuid = spec->uuid;
    instance.volume = spec->id;
    return agent_delete_instance(to_agent(copy->member, arena, REMOVE_MS), &instance, NULL, err);
}

static void remove_one(struct copy *copy, struct arena *arena)
{
    struct error err = ERROR_INIT;
    if (remove_from_host(copy, arena, &err) != STATUS_OK ||
        daemon_write(the_daemon, NULL, write_removed, &copy->id, NULL, NULL, NULL, &err) != STATUS_OK) {
        /* The next round tries again. */
        log_info("volume.copy", "volume=%s error=\"%s\"", copy->spec->id, err.text);
        error_prefix(&err, "Failed to free the deleted volume or snapshot %s", copy->spec->id);
        scheduler_fail(&err);
    }
}

static void (*settle)(void);

void copies_settled_by(void (*fn)(void))
{
    settle = fn;
}

/* Returns whether volumes of an earlier epoch remain. */
static bool remove_copies(const char *uuid, uint64_t member, int64_t pool)
{
    struct error err = ERROR_INIT;
    int status = STATUS_OK;
    struct removal_round *in = xcalloc(1, sizeof *in);
    in->uuid = uuid;
    in->member = member;
    in->pool = pool;
    do {
        struct arena arena;
        arena_init(&arena);
        in->arena = &arena;
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_removable, in, NULL, &err);
        for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
            remove_one(&in->found[i], &arena);
            in->after = in->found[i].id;
        }
        arena_clear(&arena);
    } while (status == STATUS_OK && in->count == COPIES_ROUND_MAX);
    if (status == STATUS_OK && in->orphans) {
        status = daemon_write(the_daemon, NULL, write_orphans, NULL, NULL, NULL, NULL, &err);
    }
    if (status != STATUS_OK) {
        log_debug("volume.copies", "error=\"%s\"", err.text); /* the next round tries again */
        scheduler_fail(&err);
    }
    const bool earlier = status == STATUS_OK && in->earlier;
    free(in);
    return earlier;
}

static void *remove_main(void *ud)
{
    remove_copies(ud, 0, 0);
    free(ud);
    return NULL;
}

void copies_remove(const char *uuid)
{
    remove_copies(uuid, 0, 0);
}

void copies_remove_on(const char *uuid, uint64_t member)
{
    remove_copies(uuid, member, 0);
}

void copies_remove_later(const char *uuid)
{
    char *own = xstrdup(uuid);
    if (!background_pause(0) || background_start("copy", remove_main, own) != 0) {
        free(own); /* the sweep of this or the next leader removes them */
    }
}

void copies_remove_from(uint64_t member)
{
    remove_copies("", member, 0);
}

struct pool_emptying {
    int64_t pool;
    int64_t is_updated; /* the pool has copies, which a running replica update may be using */
};

static int read_is_updated(struct sql *sql, void *ud, struct error *err)
{
    struct pool_emptying *in = ud;
    return sql_get_int(sql, &in->is_updated, err,
                       "SELECT EXISTS (SELECT 1 FROM volume_copies WHERE storage_pool_id = ?1)"
                       " AND EXISTS (SELECT 1 FROM operations WHERE type = ?2 AND status < ?3)",
                       "iii", in->pool, (int64_t)KIND_REPLICATE, (int64_t)OP_SUCCESS);
}

/* A replica update outlasts its deleted instance, and the volumes that it reads cannot be removed meanwhile. The
 * deletion of the pool reports whatever remains. */
void copies_remove_in(int64_t pool)
{
    const int64_t until_ms = time_mono_ms() + UPDATE_WAIT_MS;
    struct pool_emptying in = {.pool = pool};
    for (;;) {
        const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_is_updated, &in, NULL, ERROR_IGNORED);
        remove_copies("", 0, pool);
        if (status != STATUS_OK || in.is_updated == 0 || time_mono_ms() >= until_ms) {
            return;
        }
        usleep(UPDATE_POLL_MS * 1000);
    }
}

void copies_sweep(void)
{
    if (remove_copies("", 0, 0) && settle != NULL) {
        settle();
    }
}

int copy_add(struct sql *sql, struct copy_owner owner, Covey__Internal__V1__VolumeKind kind, uint64_t member,
             const char *volume, const char *operation, struct error *err)
{
    if (sql_exec(sql, err,
                 "INSERT INTO volume_copies (volume, node_id, storage_pool_id, project, name, uuid, "
                 "operation, epoch) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, " COPIES_EPOCH ")",
                 "siissss", volume, (int64_t)member, owner.pool_id, owner.project, owner.name, owner.uuid,
                 operation) != STATUS_OK) {
        return (int)err->code;
    }
    if (kind == VOLUME_ROOT) { /* the default, and the only kind before STEP_KINDS */
        return STATUS_OK;
    }
    return sql_exec(sql, err, "UPDATE volume_copies SET kind = ?2 WHERE volume = ?1", "si", volume, (int64_t)kind);
}

int copy_claim(struct sql *sql, const char *volume, const char *operation, struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1 AND operation = ?2", "ss", volume, operation) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return sql_changes(sql) == 1 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The transfer was abandoned meanwhile");
}

int copies_give_up(struct sql *sql, const char *uuid, struct error *err)
{
    bool known = false;
    const int status = db_schema_has(sql, STEP_COPIES, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE uuid = ?1", "s", uuid);
}

int copies_doubt(struct sql *sql, const char *uuid, struct error *err)
{
    return sql_exec(sql, err, "UPDATE volume_copies SET epoch = 0 WHERE uuid = ?1", "s", uuid);
}

int copies_write_give_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return copies_give_up(sql, ud, err);
}
