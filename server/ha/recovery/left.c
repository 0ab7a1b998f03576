/* Volumes that were being made when the backup was taken that the database goes back to, or when its last majority died:
 * rows of volume_copies of an earlier epoch. An object may have got such a volume afterwards. Then it says so beside its
 * files, which it does before anybody counts on it and before its former copy goes (describe.c): it stays, and `admin
 * recover` finds it. The others are removed. Thread: the leader's sweep. */
#include "found.h"

#include "server/services/instances/snapshots.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/transfer/copies.h"
#include <string.h>

enum {
    STEP = 13, /* storage/schema/013_replicas.sql: the last of the tables that name volumes */
    LEFT_MAX = 1000,
    AGAIN_MS = 60000,
};

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

struct left {
    int64_t id;
    uint64_t member;
    const char *owner;
    VolumeSpec *volume;
    bool named;        /* rows have it again */
    uint64_t at;       /* where the instance is whose root it is or was to be, … */
    VolumeSpec *whole; /* … with the root that its row names; NULL: there is no such instance */
    json_t *about;     /* what the volume says of itself; NULL: nothing */
    bool asked;
};

struct lefts {
    struct arena *arena;
    struct left *items;
    size_t count;
};

static int find_whole(struct sql *sql, struct left *one, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int64_t id = 0;
    int status = sql_get_int(sql, &id, err,
                             "SELECT instance_id FROM instances_config WHERE key = 'volatile.uuid' AND value = ?1", "s",
                             one->owner);
    if (status == STATUS_NOT_FOUND) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (status != STATUS_OK || instance_load_id(sql, id, arena, &instance, err) != STATUS_OK ||
        instance_agent_spec(sql, instance, arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    one->at = instance->member;
    one->whole = root_volume(spec, arena);
    one->whole->id = !str_empty(one->whole->id) ? one->whole->id : spec->uuid;
    return STATUS_OK;
}

static int read_left(struct sql *sql, void *ud, struct error *err)
{
    struct lefts *in = ud;
    int64_t pools[LEFT_MAX];
    bool known = false;
    in->count = 0;
    if (db_schema_has(sql, STEP, &known, err) != STATUS_OK || !known) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT id, node_id, storage_pool_id, kind, volume, project, name, uuid, volume IN"
                                   " (SELECT volume FROM instances UNION SELECT volume FROM storage_volumes"
                                   " UNION SELECT volume FROM instances_snapshots"
                                   " UNION SELECT volume FROM storage_volumes_snapshots"
                                   " UNION SELECT file FROM backups UNION SELECT volume FROM instances_replicas)"
                                   " FROM volume_copies"
                                   " WHERE operation = '' AND epoch < " COPIES_EPOCH " ORDER BY id",
                                   "");
    while (in->count < LEFT_MAX && sql_next(s)) {
        VolumeSpec *volume = arena_alloc(in->arena, sizeof *volume);
        covey__internal__v1__volume_spec__init(volume);
        volume->kind = (Covey__Internal__V1__VolumeKind)sql_int(s, 3);
        volume->id = arena_strdup(in->arena, sql_text(s, 4));
        volume->project = arena_strdup(in->arena, sql_text(s, 5));
        volume->instance = arena_strdup(in->arena, sql_text(s, 6));
        volume->uuid = arena_strdup(in->arena, sql_text(s, 7));
        pools[in->count] = sql_int(s, 2);
        in->items = arena_grow(in->arena, in->items, in->count, sizeof *in->items);
        in->items[in->count++] = (struct left){.id = sql_int(s, 0),
                                               .member = (uint64_t)sql_int(s, 1),
                                               .owner = volume->uuid,
                                               .volume = volume,
                                               .named = sql_int(s, 8) != 0};
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        struct left *one = &in->items[i];
        status = pool_spec_of(sql, pools[i], one->member, &one->volume->pool, in->arena, err);
        status =
            status == STATUS_OK && one->volume->kind == VOLUME_ROOT ? find_whole(sql, one, in->arena, err) : status;
    }
    return status;
}

/* Snapshots say nothing: their volume names them. Nor do files of backups: rows name those that somebody made, the others were there for an operation. */
static void ask(const struct lefts *in, struct left *one)
{
    struct error err = ERROR_INIT;
    json_t *whole = NULL;
    if (one->volume->kind == VOLUME_SNAPSHOT || one->volume->kind == VOLUME_BACKUP) {
        one->asked = one->volume->kind == VOLUME_BACKUP;
        return;
    }
    int status = volume_about(one->member, one->volume, in->arena, &one->about, &err);
    one->asked = status == STATUS_OK || status == STATUS_NOT_FOUND;
    if (one->asked && one->about == NULL &&
        one->whole != NULL) { /* nobody misses it while the instance's own root is there */
        one->asked = volume_about(one->at, one->whole, in->arena, &whole, &err) == STATUS_OK;
        json_decref(whole);
    }
}

static bool names(const struct left *volume, const char *snapshot)
{
    json_t *id = NULL;
    const char *name = NULL;
    json_object_foreach(json_object_get(json_object_get(volume->about, ABOUT_OWN), ABOUT_SNAPSHOTS), name, id)
    {
        if (str_eq(json_string_value(id), snapshot)) {
            return true;
        }
    }
    return false;
}

/* Whether an object has it, if that is known: for a snapshot when all volumes that were made with it have been asked. */
static bool judge(const struct lefts *in, const struct left *one, bool *has)
{
    size_t asked = 0;
    *has = one->named || one->about != NULL;
    if (one->named || one->volume->kind != VOLUME_SNAPSHOT) {
        return one->named || one->asked;
    }
    for (size_t i = 0; i < in->count; i++) {
        const struct left *other = &in->items[i];
        if (other->volume->kind == VOLUME_SNAPSHOT || !str_eq(other->owner, one->owner)) {
            continue;
        }
        if (!other->asked) {
            return false;
        }
        asked++;
        *has = *has || names(other, one->volume->id);
    }
    return asked > 0;
}

struct verdicts {
    const struct lefts *in;
    bool *known, *has;
};

static int write_verdicts(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    static const char *const steps[] = {"UPDATE volume_copies SET epoch = " COPIES_EPOCH
                                        " WHERE id = ?1 AND operation = ''",
                                        "DELETE FROM volume_copies WHERE id = ?1 AND operation = ''"};
    const struct verdicts *verdicts = ud;
    int status = STATUS_OK;
    for (size_t i = 0; i < verdicts->in->count && status == STATUS_OK; i++) {
        status = verdicts->known[i] ? sql_exec(sql, err, steps[verdicts->has[i]], "i", verdicts->in->items[i].id)
                                    : STATUS_OK;
    }
    return status;
}

void left_settle(void)
{
    static int64_t next_ms; /* the sweep's thread alone comes here */
    struct arena arena;
    struct lefts in = {.arena = &arena};
    struct error err = ERROR_INIT;
    if (time_mono_ms() < next_ms) {
        return;
    }
    next_ms = time_mono_ms() + AGAIN_MS; /* for those whose member is away */
    arena_init(&arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_left, &in, NULL, &err);
    struct verdicts verdicts = {&in, arena_alloc(&arena, in.count + 1), arena_alloc(&arena, in.count + 1)};
    for (size_t i = 0; i < in.count && status == STATUS_OK; i++) {
        ask(&in, &in.items[i]);
    }
    for (size_t i = 0; i < in.count && status == STATUS_OK; i++) {
        verdicts.known[i] = judge(&in, &in.items[i], &verdicts.has[i]);
        log_info("volume.left", "volume=%s text=\"%s\"", in.items[i].volume->id,
                 !verdicts.known[i] ? "not known yet whose it is"
                 : verdicts.has[i]  ? "it says what it is"
                                    : "removed");
    }
    if (status == STATUS_OK && in.count > 0) {
        status = daemon_write(the_daemon, NULL, write_verdicts, &verdicts, NULL, NULL, NULL, &err);
    }
    if (status != STATUS_OK) {
        log_info("volume.left", "error=\"%s\"", err.text);
    }
    for (size_t i = 0; i < in.count; i++) {
        json_decref(in.items[i].about);
    }
    arena_clear(&arena);
}
