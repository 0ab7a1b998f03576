/* See copies.h. A volume is recorded before it is created, and the transaction that lets an object name it deletes the
 * record and records the former volume instead. After a crash at any moment, every volume is therefore either named or
 * recorded. Recorded volumes are removed as soon as their member can be reached: at once, or by the reconciler.
 *
 * IDs are used once, so a late removal finds nothing, even if a former leader sent it. Volumes that were being created
 * in an earlier epoch are left to server/ha/recovery, because a recovered database may be older than the volumes. For
 * the same reason, nothing is removed from a pool that has not been searched since (unsearched.h).
 * Thread: any. */
#include "copies.h"

#include "covey/internal/v1/agent.pb-c.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/names.h"
#include "server/core/scheduler/reconcile.h"
#include "server/services/pools/pools.h"
#include "unsearched.h"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

enum {
    COPIES_ROUND_MAX = 64, /* rows in one read */
    REMOVE_MS = 600000,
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
    bool orphans; /* such rows exist */
};

struct copies_pin {
    const char *const *volumes;
    size_t count;
    struct copies_pin *next;
};

static struct {
    pthread_mutex_t lock; /* protects the list */
    struct copies_pin *first;
} pins = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct copies_pin *copies_pin(const char *const *volumes, size_t count)
{
    struct copies_pin *pin = xmalloc(sizeof *pin);
    *pin = (struct copies_pin){.volumes = volumes, .count = count};
    pthread_mutex_lock(&pins.lock);
    LL_PREPEND(pins.first, pin);
    pthread_mutex_unlock(&pins.lock);
    return pin;
}

void copies_unpin(struct copies_pin **pin)
{
    if (*pin == NULL) {
        return;
    }
    pthread_mutex_lock(&pins.lock);
    LL_DELETE(pins.first, *pin);
    pthread_mutex_unlock(&pins.lock);
    free(*pin);
    *pin = NULL;
}

static bool is_pinned(const char *volume)
{
    bool found = false;
    pthread_mutex_lock(&pins.lock);
    for (const struct copies_pin *pin = pins.first; pin != NULL && !found; pin = pin->next) {
        for (size_t i = 0; i < pin->count && !found; i++) {
            found = str_eq(pin->volumes[i], volume);
        }
    }
    pthread_mutex_unlock(&pins.lock);
    return found;
}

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
    int64_t orphan_count = 0;
    in->count = 0;
    static const char text[] =
        "SELECT id, node_id, storage_pool_id, kind, volume, project, name, uuid FROM volume_copies"
        " WHERE operation = '' AND (?1 = '' OR uuid = ?1) AND id > ?2 AND (?3 = 0 OR node_id = ?3)"
        " AND (?4 = 0 OR storage_pool_id = ?4) AND epoch = " COPIES_EPOCH " AND " IN_SEARCHED_POOL " ORDER BY id";
    struct sql_stmt *s = sql_query(sql, text, "siii", in->uuid, in->after, (int64_t)in->member, in->pool);
    while (in->count < COPIES_ROUND_MAX && sql_next(s)) {
        if (member_online(the_daemon, (uint64_t)sql_int(s, 1)) && !is_pinned(sql_text(s, 4))) {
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
    if (sql_get_int(sql, &orphan_count, err, orphans, "") != STATUS_OK) {
        return (int)err->code;
    }
    in->orphans = orphan_count > 0;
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

/* Sets `first` if this is the first failure. */
static void remove_one(struct copy *copy, struct arena *arena, struct error *first)
{
    struct error err = ERROR_INIT;
    if (remove_from_host(copy, arena, &err) == STATUS_OK &&
        daemon_write(the_daemon, NULL, write_removed, &copy->id, NULL, NULL, NULL, &err) == STATUS_OK) {
        return;
    }
    log_info("volume.copy", "volume=%s error=\"%s\"", copy->spec->id, err.text);
    if (first->code == STATUS_OK) {
        *first = err;
        error_prefix(first, "Failed to free the deleted volume or snapshot %s", copy->spec->id);
    }
}

/* Tries all volumes, and returns the first failure. */
static int try_removals(const char *uuid, uint64_t member, int64_t pool, struct error *err)
{
    struct error first = ERROR_INIT;
    AUTO(free_memory) struct removal_round *in = xcalloc(1, sizeof *in);
    in->uuid = uuid;
    in->member = member;
    in->pool = pool;
    do {
        AUTO(arena_clear) struct arena arena;
        arena_init(&arena);
        in->arena = &arena;
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_removable, in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t i = 0; i < in->count; i++) {
            remove_one(&in->found[i], &arena, &first);
            in->after = in->found[i].id;
        }
    } while (in->count == COPIES_ROUND_MAX);
    if (in->orphans && daemon_write(the_daemon, NULL, write_orphans, NULL, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *err = first;
    return (int)first.code;
}

/* The reconciler repeats whatever fails. */
static void remove_copies(const char *uuid, uint64_t member, int64_t pool)
{
    try_removals(uuid, member, pool, ERROR_IGNORED);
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
        free(own); /* the reconciler of this or the next leader removes them */
    }
}

void copies_remove_from(uint64_t member)
{
    remove_copies("", member, 0);
}

struct pool_owners {
    int64_t pool;
    struct arena arena;
    const char **uuids;
    size_t count;
};

static int read_owners(struct sql *sql, void *ud, struct error *err)
{
    struct pool_owners *in = ud;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT uuid FROM volume_copies WHERE storage_pool_id = ?1 UNION SELECT uuid || '/' || node_id"
                  " FROM volume_copies WHERE storage_pool_id = ?1 ORDER BY 1 DESC",
                  "i", in->pool);
    while (sql_next(s)) {
        in->uuids = arena_grow(&in->arena, in->uuids, in->count, sizeof(void *));
        in->uuids[in->count++] = arena_strdup(&in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

/* A replica update outlasts its deleted instance, and the volumes that it reads cannot be removed meanwhile. While it
 * waits for a slow member, it has only the lock UUID/MEMBER. The deletion of the pool reports whatever remains. */
void copies_remove_in(int64_t pool)
{
    struct pool_owners in = {.pool = pool};
    arena_init(&in.arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_owners, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
        for (size_t i = 0; i < in.count && name_lock(REPLICAS_LOCK, in.uuids[i], ERROR_IGNORED) == STATUS_OK; i++) {
            name_unlock(REPLICAS_LOCK, in.uuids[i]);
        }
    }
    arena_clear(&in.arena);
    remove_copies("", 0, pool);
}

/* ---- the reconciler's step; its objects are members, because a member's volumes are removed in order ---- */

static int find_members(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT node_id, node_id FROM volume_copies"
                                   " WHERE (operation = '' AND epoch = " COPIES_EPOCH ")"
                                   " OR (operation <> '' AND operation NOT IN (SELECT uuid FROM operations))",
                                   "");
    return reconcile_list_add_rows(owed, s, err);
}

/* To the reconciler, NOT_FOUND would mean that nothing is owed. */
static int free_volumes(struct pass *pass, struct error *err)
{
    const int status = try_removals("", pass->item.member, 0, err);
    if (status != STATUS_NOT_FOUND) {
        return status;
    }
    err->code = STATUS_FAILED_PRECONDITION;
    return STATUS_FAILED_PRECONDITION;
}

void copies_register(void)
{
    static const struct reconcile_step step = {
        .name = "free-volumes", .job = RECONCILE_NO_JOB, .member_limit = 1, .find = find_members, .run = free_volumes};
    reconcile_add(&step);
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
