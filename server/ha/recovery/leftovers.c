/* Settles volumes that were being created when the restored backup was taken, or when the last quorum was lost: rows of
 * volume_copies from an earlier epoch. An object may have switched to such a volume afterwards. In that case the volume
 * has a description, which is written before anything relies on the volume and before the former copy is deleted
 * (describe.c); it is kept, and `admin recover` finds it. The other volumes are deleted. This is a step of the
 * reconciler, with one pass for the whole cluster. */
#include "found.h"

#include "server/cluster/members.h"
#include "server/core/scheduler/reconcile.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/copies.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/volumes/replica_parts.h"
#include <string.h>

enum {
    LEFTOVERS_MAX = 1000,
    RETRY_MS = 60000, /* for volumes whose member is offline */
};

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

struct leftover {
    int64_t id;
    uint64_t member;
    const char *owner;
    VolumeSpec *volume;
    bool named;        /* a row refers to the volume again */
    uint64_t at;       /* the member of the instance that this root volume was meant for */
    VolumeSpec *whole; /* that instance's current root volume, or NULL if there is no such instance */
    json_t *about;     /* the volume's description, or NULL */
    bool asked;
};

struct leftover_list {
    struct arena *arena;
    struct leftover *items;
    size_t count;
};

static int find_current_root(struct sql *sql, struct leftover *one, struct arena *arena, struct error *err)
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

static int read_leftovers(struct sql *sql, void *ud, struct error *err)
{
    struct leftover_list *in = ud;
    int64_t pools[LEFTOVERS_MAX];
    in->count = 0;
    static const char query[] =
        "SELECT id, node_id, storage_pool_id, kind, volume, project, name, uuid, volume IN"
        " (SELECT volume FROM instances UNION SELECT volume FROM storage_volumes"
        " UNION SELECT volume FROM instances_snapshots"
        " UNION SELECT volume FROM storage_volumes_snapshots"
        " UNION SELECT file FROM backups UNION SELECT volume FROM instances_replicas"
        " UNION SELECT volume FROM instances_replicas_parts)"
        " FROM volume_copies"
        " WHERE operation = '' AND epoch < " COPIES_EPOCH " AND epoch <> " UNSEARCHED_EPOCH " ORDER BY id";
    struct sql_stmt *s = sql_query(sql, query, "");
    while (in->count < LEFTOVERS_MAX && sql_next(s)) {
        VolumeSpec *volume = arena_alloc(in->arena, sizeof *volume);
        covey__internal__v1__volume_spec__init(volume);
        volume->kind = (Covey__Internal__V1__VolumeKind)sql_int(s, 3);
        volume->id = arena_strdup(in->arena, sql_text(s, 4));
        volume->project = arena_strdup(in->arena, sql_text(s, 5));
        volume->instance = arena_strdup(in->arena, sql_text(s, 6));
        volume->uuid = arena_strdup(in->arena, sql_text(s, 7));
        pools[in->count] = sql_int(s, 2);
        in->items = arena_grow(in->arena, in->items, in->count, sizeof *in->items);
        in->items[in->count++] = (struct leftover){.id = sql_int(s, 0),
                                                   .member = (uint64_t)sql_int(s, 1),
                                                   .owner = volume->uuid,
                                                   .volume = volume,
                                                   .named = sql_int(s, 8) != 0};
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->count; i++) {
        struct leftover *one = &in->items[i];
        if (pool_spec_of(sql, pools[i], one->member, &one->volume->pool, in->arena, err) != STATUS_OK ||
            (one->volume->kind == VOLUME_ROOT && find_current_root(sql, one, in->arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Reads the volume's description. Snapshots have none, because their volume lists them. Backup files have none either:
 * rows refer to those that users created, and the others were temporary. */
static void read_description(const struct leftover_list *in, struct leftover *one)
{
    struct error err = ERROR_INIT;
    json_t *whole = NULL;
    if (one->volume->kind == VOLUME_SNAPSHOT || one->volume->kind == VOLUME_BACKUP) {
        one->asked = one->volume->kind == VOLUME_BACKUP;
        return;
    }
    if (!member_online(the_daemon, one->member)) {
        return;
    }
    int status = volume_about(one->member, one->volume, in->arena, &one->about, &err);
    one->asked = status == STATUS_OK || status == STATUS_NOT_FOUND;
    if (one->asked && one->about == NULL &&
        one->whole != NULL) { /* it can be deleted only if the instance's current root exists */
        one->asked = volume_about(one->at, one->whole, in->arena, &whole, &err) == STATUS_OK;
        json_decref(whole);
    }
}

static bool lists_snapshot(const struct leftover *volume, const char *snapshot)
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

/* Sets *has if an object uses the volume, and returns whether that is known. For a snapshot it is known once all
 * volumes that were created with it have been read. */
static bool find_user(const struct leftover_list *in, const struct leftover *one, bool *has)
{
    size_t asked = 0;
    *has = one->named || one->about != NULL;
    if (one->named || one->volume->kind != VOLUME_SNAPSHOT) {
        return one->named || one->asked;
    }
    for (size_t i = 0; i < in->count; i++) {
        const struct leftover *other = &in->items[i];
        if (other->volume->kind == VOLUME_SNAPSHOT || !str_eq(other->owner, one->owner)) {
            continue;
        }
        if (!other->asked) {
            return false;
        }
        asked++;
        *has = *has || lists_snapshot(other, one->volume->id);
    }
    return asked > 0;
}

struct verdicts {
    const struct leftover_list *in;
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

static int settle_leftovers(struct pass *pass, struct error *err)
{
    struct leftover_list in = {.arena = pass->arena};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_leftovers, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct verdicts verdicts = {&in, arena_alloc(pass->arena, in.count + 1), arena_alloc(pass->arena, in.count + 1)};
    bool has_verdict = false;
    for (size_t i = 0; i < in.count; i++) {
        read_description(&in, &in.items[i]);
    }
    for (size_t i = 0; i < in.count; i++) {
        verdicts.known[i] = find_user(&in, &in.items[i], &verdicts.has[i]);
        has_verdict |= verdicts.known[i];
        if (!verdicts.known[i]) {
            pass->outcome = PASS_LATER;
            pass->pause_ms = RETRY_MS;
        }
        log_info("volume.left", "volume=%s text=\"%s\"", in.items[i].volume->id,
                 !verdicts.known[i] ? "its owner is not known yet"
                 : verdicts.has[i]  ? "kept because an object uses it"
                                    : "removed");
    }
    for (size_t i = 0; i < in.count; i++) {
        json_decref(in.items[i].about);
    }
    return has_verdict ? daemon_write(the_daemon, NULL, write_verdicts, &verdicts, NULL, NULL, NULL, err) : STATUS_OK;
}

static int find_leftovers(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT 0, 0 FROM volume_copies WHERE operation = '' AND epoch < " COPIES_EPOCH
                                   " AND epoch <> " UNSEARCHED_EPOCH " LIMIT 1",
                                   "");
    return reconcile_list_add_rows(owed, s, err);
}

void leftovers_register(void)
{
    static const struct reconcile_step step = {.name = "leftovers",
                                               .job = RECONCILE_NO_JOB,
                                               .member_limit = 1,
                                               .find = find_leftovers,
                                               .run = settle_leftovers};
    reconcile_add(&step);
}
