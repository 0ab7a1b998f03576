/* Volumes that no object names: rows of volume_copies. One is made for each volume of a move before its target makes the
 * new copy; the transaction that lets the instance change over turns it into the former copy's. So at any moment a
 * crash leaves one volume that the instance's rows name, and a row for the other one, which is removed as soon as its
 * member can be reached: at once, else by the leader's sweep. The volume of an object whose row goes is noted by the
 * same transaction. An id is used once, so a removal that comes late, even from a former leader, meets nothing. What was
 * being made in an earlier epoch is left to server/ha/recovery: a recovered database may be older than the volumes. Thread: any. */
#include "copies.h"

#include "covey/internal/v1/agent.pb-c.h"
#include "server/cluster/members.h"
#include "server/services/pools/pools.h"
#include <stdlib.h>
#include <string.h>

enum {
    STEP_COPIES = 4,       /* storage/schema/004_volume_copies.sql */
    STEP_KINDS = 7,        /* storage/schema/007_snapshots.sql: before it all are roots */
    COPIES_ROUND_MAX = 64, /* read at once */
    REMOVE_MS = 600000,
};

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

struct finding {
    const char *uuid; /* of an owner; "" = all */
    uint64_t member;  /* 0 = all */
    int64_t after;    /* the last one that was looked at */
    struct arena *arena;
    struct copy {
        int64_t id, pool_id;
        uint64_t member;
        VolumeSpec *spec;
    } found[COPIES_ROUND_MAX];
    size_t count;
    bool orphans, earlier; /* there are such */
};

static VolumeSpec *describe(struct sql_stmt *s, int column, struct arena *arena)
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

static int find(struct sql *sql, void *ud, struct error *err)
{
    static const char orphans[] =
        "SELECT count(*) FROM volume_copies WHERE operation <> '' AND operation NOT IN (SELECT uuid FROM operations)";
    struct finding *in = ud;
    int64_t orphan_count = 0, earlier_count = 0;
    bool known = false, kinds = false;
    in->count = 0;
    if (db_schema_has(sql, STEP_COPIES, &known, err) != STATUS_OK || !known ||
        db_schema_has(sql, STEP_KINDS, &kinds, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *text =
        arena_printf(in->arena,
                     "SELECT id, node_id, storage_pool_id, %s, volume, project, name, uuid FROM volume_copies"
                     " WHERE operation = '' AND (?1 = '' OR uuid = ?1) AND id > ?2 AND (?3 = 0 OR node_id = ?3)"
                     " AND epoch = " COPIES_EPOCH " ORDER BY id",
                     kinds ? "kind" : "0");
    struct sql_stmt *s = sql_query(sql, text, "sii", in->uuid, in->after, (int64_t)in->member);
    while (in->count < COPIES_ROUND_MAX && sql_next(s)) {
        if (member_online(the_daemon, (uint64_t)sql_int(s, 1))) {
            in->found[in->count++] = (struct copy){.id = sql_int(s, 0),
                                                   .member = (uint64_t)sql_int(s, 1),
                                                   .pool_id = sql_int(s, 2),
                                                   .spec = describe(s, 3, in->arena)};
        }
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        struct copy *copy = &in->found[i];
        status = pool_spec_of(sql, copy->pool_id, copy->member, &copy->spec->pool, in->arena, err);
    }
    status = status == STATUS_OK ? sql_get_int(sql, &orphan_count, err, orphans, "") : status;
    in->orphans = orphan_count > 0;
    status = status == STATUS_OK ? sql_get_int(sql, &earlier_count, err,
                                               "SELECT count(*) FROM volume_copies WHERE operation = ''"
                                               " AND epoch < " COPIES_EPOCH,
                                               "")
                                 : status;
    in->earlier = earlier_count > 0;
    return status;
}

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM volume_copies WHERE id = ?1 AND operation = ''", "i", *(const int64_t *)ud);
}

/* The operation has ended without a last word. */
static int write_orphans(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE volume_copies SET operation = '' WHERE operation NOT IN (SELECT uuid FROM operations)", "");
}

static int remove_from_host(const struct copy *copy, struct arena *arena, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    const VolumeSpec *spec = copy->spec;
    if (spec->kind != VOLUME_ROOT) {
        return agent_call(the_daemon, copy->member, "DeleteVolume", &spec->base, &answer, arena, REMOVE_MS, err);
    }
    Covey__Internal__V1__InstanceSpec instance = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    instance.pool = spec->pool;
    instance.project = spec->project;
    instance.name = spec->instance;
    instance.uuid = spec->uuid;
    instance.volume = spec->id;
    return agent_call(the_daemon, copy->member, "DeleteInstance", &instance.base, &answer, arena, REMOVE_MS, err);
}

static void remove_one(struct copy *copy, struct arena *arena)
{
    struct error err = ERROR_INIT;
    int status = remove_from_host(copy, arena, &err);
    status =
        status == STATUS_OK ? daemon_write(the_daemon, NULL, write_removed, &copy->id, NULL, NULL, NULL, &err) : status;
    if (status != STATUS_OK) { /* again in the next round */
        log_info("volume.copy", "volume=%s error=\"%s\"", copy->spec->id, err.text);
    }
}

static void (*settle)(void);

void copies_settled_by(void (*fn)(void))
{
    settle = fn;
}

/* Returns whether some of an earlier epoch are left. */
static bool remove_copies(const char *uuid, uint64_t member)
{
    struct error err = ERROR_INIT;
    int status = STATUS_OK;
    struct finding *in = xcalloc(1, sizeof *in);
    in->uuid = uuid;
    in->member = member;
    do {
        struct arena arena;
        arena_init(&arena);
        in->arena = &arena;
        status = daemon_read(the_daemon, DB_LINEARIZABLE, find, in, NULL, &err);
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
        log_debug("volume.copies", "error=\"%s\"", err.text); /* again in the next round */
    }
    const bool earlier = status == STATUS_OK && in->earlier;
    free(in);
    return earlier;
}

static void *remove_main(void *ud)
{
    remove_copies(ud, 0);
    free(ud);
    return NULL;
}

void copies_remove(const char *uuid)
{
    remove_copies(uuid, 0);
}

void copies_remove_later(const char *uuid)
{
    char *own = xstrdup(uuid);
    if (!background_pause(0) || background_start("copy", remove_main, own) != 0) {
        free(own); /* the sweep does it, perhaps the next leader's */
    }
}

void copies_remove_from(uint64_t member)
{
    remove_copies("", member);
}

void copies_sweep(void)
{
    if (remove_copies("", 0) && settle != NULL) {
        settle();
    }
}

int copy_add(struct sql *sql, struct copy_owner owner, Covey__Internal__V1__VolumeKind kind, uint64_t member,
             const char *volume, const char *operation, struct error *err)
{
    int status =
        sql_exec(sql, err,
                 "INSERT INTO volume_copies (volume, node_id, storage_pool_id, project, name, uuid, "
                 "operation, epoch) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, " COPIES_EPOCH ")",
                 "siissss", volume, (int64_t)member, owner.pool_id, owner.project, owner.name, owner.uuid, operation);
    return status == STATUS_OK && kind != VOLUME_ROOT
               ? sql_exec(sql, err, "UPDATE volume_copies SET kind = ?2 WHERE volume = ?1", "si", volume, (int64_t)kind)
               : status;
}

int copies_give_up(struct sql *sql, const char *uuid, struct error *err)
{
    bool known = false;
    int status = db_schema_has(sql, STEP_COPIES, &known, err);
    return status == STATUS_OK && known
               ? sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE uuid = ?1", "s", uuid)
               : status;
}

int copy_swap(struct sql *sql, const char *volume, const char *operation, uint64_t member, const char *former,
              struct error *err)
{
    int status = sql_exec(sql, err,
                          "UPDATE volume_copies SET volume = ?3, node_id = ?4, operation = '' WHERE volume = ?1"
                          " AND operation = ?2",
                          "sssi", volume, operation, former, (int64_t)member);
    return status == STATUS_OK && sql_changes(sql) != 1
               ? error_set(err, STATUS_ABORTED, "The move was given up meanwhile")
               : status;
}

int copy_belongs(struct sql *sql, const char *volume, struct copy_owner owner, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE volume_copies SET storage_pool_id = ?2, project = ?3, name = ?4 WHERE volume = ?1", "siss",
                    volume, owner.pool_id, owner.project, owner.name);
}
