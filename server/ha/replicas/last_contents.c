/* See last_contents.h. The snapshots are recognized by their names, so a user keeps one for good by renaming it. */
#include "last_contents.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "proto/core/time_units.h"
#include "send_volumes.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/advice.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/volume_contents.h"
#include "server/services/volumes/replica_exact.h"
#include "server/services/volumes/snapshots.h"
#include <inttypes.h>
#include <time.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

#define NAME_PREFIX "last-contents-"

/* The root or a custom volume. */
struct part {
    const struct snapshot_owner *owner;
    int64_t object; /* the row of the instance or the volume */
    int64_t of;     /* as in struct replica_part */
    int64_t pool;
    const char *name; /* for messages */
    bool keeps;
};

static struct part root_part(const struct instance *instance)
{
    const char *value = settings_get(&instance->expanded.config, KEEP_LAST_CONTENTS_KEY);
    return (struct part){.owner = &instance_snapshot_owner,
                         .object = instance->id,
                         .pool = instance->pool_id,
                         .name = "root disk",
                         .keeps = key_bool(&instance_keys, KEEP_LAST_CONTENTS_KEY, value)};
}

static struct part volume_part(const struct volume *volume, struct arena *arena)
{
    const char *value = settings_get(&volume->config, KEEP_LAST_CONTENTS_KEY);
    return (struct part){.owner = &volume_snapshot_owner,
                         .object = volume->id,
                         .of = volume->id,
                         .pool = volume->pool_id,
                         .name = arena_printf(arena, "volume %s/%s", volume->pool, volume->name),
                         .keeps = key_bool(&volume_keys, KEEP_LAST_CONTENTS_KEY, value)};
}

/* Returns the FROM and WHERE clauses for the kept snapshots of the object ?1. */
static const char *kept_snapshots(const struct part *part, struct arena *arena)
{
    const struct snapshot_table *table = part->owner->table;
    return arena_printf(arena, " FROM %s WHERE %s = ?1 AND operation = '' AND name GLOB '" NAME_PREFIX "[0-9]*'",
                        table->name, table->object_column);
}

/* ---- finding the contents ---- */

struct keeping {
    struct last_contents *all;
    struct arena *arena;
    struct part part;
    const VolumeSpec *live, *sent;

    const struct replica *replica; /* that is being examined */
    VolumeSpec *base;              /* its hidden snapshot on the instance's member, or NULL */
    VolumeSpec *copy;              /* NULL if the replica lacks the part */
    bool follows_empty;            /* a newer replica is empty, so the last contents may have been kept from there */
    bool is_kept;                  /* by an earlier attempt */

    uint64_t from;
    VolumeSpec *source;
    struct transfer transfer;
    struct snapshot_target target;
};

/* A volume that is proven to be missing has no contents. */
static enum contents examine(uint64_t member, const VolumeSpec *volume, struct arena *arena)
{
    Covey__Internal__V1__VolumeContents *answer = NULL;
    if (!member_online(the_daemon, member)) {
        return CONTENTS_UNKNOWN;
    }
    const int status =
        replica_agent_examine_contents(to_agent_as_leader(member, arena, TRANSFER_MS), volume, &answer, ERROR_IGNORED);
    if (status == STATUS_NOT_FOUND || status == STATUS_DATA_LOSS) {
        return CONTENTS_EMPTY;
    }
    return status == STATUS_OK ? (enum contents)answer->contents : CONTENTS_UNKNOWN;
}

static int read_copies(struct sql *sql, void *ud, struct error *err)
{
    struct keeping *in = ud;
    const struct replica *replica = in->replica;
    const struct replica_parts *parts = &in->all->volumes->parts;
    const struct replica_part *custom = replica_parts_find(parts, replica->member, in->part.of, 0);
    const char *count = arena_printf(in->arena, "SELECT count(*)%s AND creation_date %s ?2",
                                     kept_snapshots(&in->part, in->arena), in->follows_empty ? ">=" : "=");
    int64_t kept = 0;
    in->base = replica_source_spec(parts, in->live, in->part.of, replica->taken_ns, in->arena);
    in->copy = NULL;
    if (sql_get_int(sql, &kept, err, count, "ii", in->part.object, replica_date_ns(replica)) != STATUS_OK) {
        return (int)err->code;
    }
    in->is_kept = kept > 0;
    if (in->part.of == 0) {
        return replica_copy_spec(sql, in->live, replica->pool_id, replica->member, replica->volume, in->arena,
                                 &in->copy, err);
    }
    return custom == NULL ? STATUS_OK
                          : replica_copy_spec(sql, in->live, custom->pool_id, replica->member, custom->volume,
                                              in->arena, &in->copy, err);
}

/* The hidden snapshot comes first, because it can be cloned. */
static enum contents examine_replica(struct keeping *in)
{
    in->from = in->all->instance->member;
    in->source = in->base;
    if (in->base != NULL && examine(in->from, in->base, in->arena) == CONTENTS_PRESENT) {
        return CONTENTS_PRESENT;
    }
    in->from = in->replica->member;
    in->source = in->copy;
    return in->copy != NULL ? examine(in->from, in->copy, in->arena) : CONTENTS_EMPTY;
}

/* ---- the snapshot ---- */

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct keeping *in = ud;
    const struct instance *instance = in->all->instance;
    const struct copy_owner owner = {instance_uuid(instance), "", "", in->part.pool};
    VolumeSpec *target = arena_memdup(in->arena, in->sent, sizeof *in->sent);
    target->id = in->transfer.id;
    transfer_to_custom(&in->transfer, instance->member, owner, target);
    if (transfer_from_member(sql, &in->transfer, in->from, in->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_record(sql, &in->transfer, err);
}

static int choose_name(struct sql *sql, struct keeping *in, struct error *err)
{
    struct snapshot_row *row = &in->target.row;
    const time_t seconds = (time_t)(row->created_ns / NS_PER_S);
    struct tm parts;
    char date[32] = "0";
    if (gmtime_r(&seconds, &parts) != NULL) {
        (void)strftime(date, sizeof date, "%Y%m%d-%H%M%S", &parts); /* it fits */
    }
    bool taken = true;
    for (unsigned i = 1; taken; i++) {
        row->name = i == 1 ? arena_printf(in->arena, NAME_PREFIX "%s", date)
                           : arena_printf(in->arena, NAME_PREFIX "%s-%u", date, i);
        if (snapshot_name_taken(sql, in->part.owner->table, row->object, row->name, &taken, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A volume that is emptied again and again must not collect snapshots. The first one stays besides the last, because a
 * program may have written a few files after the real loss. */
static int expire_intermediate(struct sql *sql, const struct keeping *in, struct error *err)
{
    const char *kept = kept_snapshots(&in->part, in->arena);
    const char *update = arena_printf(in->arena,
                                      "UPDATE %s SET expiry_date = ?2 WHERE expiry_date = 0 AND id IN"
                                      " (SELECT id%s ORDER BY id LIMIT -1 OFFSET 1)",
                                      in->part.owner->table->name, kept);
    return sql_exec(sql, err, update, "ii", in->part.object, time_unix_ns());
}

static int check_unmoved(struct sql *sql, const struct keeping *in, struct error *err)
{
    const struct snapshot_owner *owner = in->part.owner;
    const char *query =
        arena_printf(in->arena, "SELECT count(*) FROM (%s) WHERE id = ?1 AND node_id = ?2 AND storage_pool_id = ?3",
                     owner->table->objects);
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, query, "iii", in->part.object, (int64_t)in->transfer.member, in->part.pool) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The %s was moved meanwhile", owner->noun);
}

static int write_snapshot(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct keeping *in = ud;
    const struct snapshot_owner *owner = in->part.owner;
    struct snapshot_target *target = &in->target;
    const struct snapshot_request request = {.project = in->all->instance->project,
                                             .description = "The last replicated contents before the volume was empty"};
    *target = (struct snapshot_target){.arena = in->arena};
    if (check_unmoved(sql, in, err) != STATUS_OK || owner->load(sql, in->part.object, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    target->row = (struct snapshot_row){
        .object = in->part.object, .created_ns = replica_date_ns(in->replica), .volume = in->transfer.id};
    if (choose_name(sql, in, err) != STATUS_OK || expire_intermediate(sql, in, err) != STATUS_OK ||
        transfer_claim(sql, &in->transfer, err) != STATUS_OK ||
        owner->insert(sql, &request, target, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct snapshot_selection inserted = {.object = in->part.object, .name = target->row.name};
    if (snapshot_target_load(owner, sql, inserted, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    owner->emit(target, "created", op_requestor(in->all->op), NULL);
    return STATUS_OK;
}

static int create_snapshot(struct keeping *in, struct error *err)
{
    const struct snapshot_owner *owner = in->part.owner;
    const bool is_claimed = in->part.of == 0 && in->all->holds_instance;
    struct job_request request = {.claims = &(struct job_claim){.kind = owner->job_kind, .id = in->part.object},
                                  .count = 1,
                                  .wait = JOB_WAIT_USER,
                                  .is_nested = in->all->holds_instance};
    AUTO(job_end) struct job *job = NULL;
    transfer_init(&in->transfer, in->all->op);
    if (transfer_write(&in->transfer, "keeping", write_begin, in, err) != STATUS_OK ||
        transfer_run_volume(&in->transfer, err) != STATUS_OK ||
        (!is_claimed && job_begin(&request, &job, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const int status = transfer_write(&in->transfer, "kept", write_snapshot, in, err);
    if (status == STATUS_OK && owner->link != NULL) {
        owner->link(&in->target);
    }
    in->all->kept = in->all->kept || status == STATUS_OK;
    return status;
}

/* Keeps the newest copy that has contents. */
static int keep_emptied(struct keeping *in, struct error *err)
{
    struct last_contents *all = in->all;
    for (size_t i = 0; i < all->replica_count; i++) {
        in->replica = &all->replicas[i];
        if (in->replica->snapshot != 0) {
            continue;
        }
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_copies, in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        /* A move passes the mark on to a replica that may have contents. */
        if (replica_part_is_empty(in->replica, in->part.of) && examine_replica(in) != CONTENTS_PRESENT) {
            in->follows_empty = true;
            continue;
        }
        if (in->is_kept) {
            return STATUS_OK;
        }
        const enum contents found = examine_replica(in);
        if (found == CONTENTS_PRESENT) {
            return create_snapshot(in, err);
        }
        if (found != CONTENTS_EMPTY) {
            all->unread = arena_grow(in->arena, all->unread, all->unread_count, sizeof *all->unread);
            all->unread[all->unread_count++] = in->replica->member;
        }
    }
    return STATUS_OK;
}

static void note_empty(struct keeping *in)
{
    in->all->empty_parts = arena_printf(in->arena, "%s %" PRId64 " ", in->all->empty_parts, in->part.of);
}

static int keep_part(struct last_contents *all, struct part part,
                     const Covey__Internal__V1__SnapshotVolumeRequest *sent, struct error *err)
{
    struct keeping in = {
        .all = all, .arena = op_arena(all->op), .part = part, .live = sent->volume, .sent = sent->snapshot};
    Covey__Internal__V1__VolumeContents *answer = NULL;
    if (!part.keeps) {
        /* Without this record, the replica of an empty root would count as damaged. */
        if (part.of == 0 && examine(all->instance->member, in.sent, in.arena) == CONTENTS_EMPTY) {
            note_empty(&in);
        }
        return STATUS_OK;
    }
    if (replica_agent_examine_contents(to_agent_as_leader(all->instance->member, in.arena, TRANSFER_MS), in.sent,
                                       &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (answer->contents == CONTENTS_PRESENT) {
        return STATUS_OK;
    }
    if (answer->contents != CONTENTS_EMPTY) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to read the %s, so its replicas are not replaced",
                         part.name);
    }
    note_empty(&in);
    return keep_emptied(&in, err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Failed to keep the last contents of the emptied %s", part.name);
}

int last_contents_keep(struct last_contents *contents, struct error *err)
{
    contents->empty_parts = "";
    int status = keep_part(contents, root_part(contents->instance), contents->sent, err);
    for (size_t i = 0; i < contents->volumes->count && status == STATUS_OK; i++) {
        const struct part part = volume_part(contents->volumes->items[i].volume, op_arena(contents->op));
        status = keep_part(contents, part, contents->sent->others[i], err);
    }
    return status;
}

int last_contents_check_member(const struct last_contents *contents, uint64_t member, struct error *err)
{
    if (!members_contain(contents->unread, contents->unread_count, member)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "A replica cannot be read, and is not replaced, because it may have the last contents of an empty "
                     "volume; " KEEP_LAST_CONTENTS_KEY "=false gives them up");
}

/* ---- the condition ---- */

/* *name is NULL unless the part is empty and has a kept snapshot. */
static int find_kept(struct sql *sql, const struct replica *newest, const struct part *part, struct arena *arena,
                     const char **name, struct error *err)
{
    *name = NULL;
    if (!part->keeps || !replica_part_is_empty(newest, part->of)) {
        return STATUS_OK;
    }
    const char *query = arena_printf(arena, "SELECT name%s ORDER BY id DESC LIMIT 1", kept_snapshots(part, arena));
    struct sql_stmt *rows = sql_query(sql, query, "i", part->object);
    if (sql_next(rows)) {
        *name = arena_strdup(arena, sql_text(rows, 0));
    }
    return sql_done(rows, err);
}

/* `volume` is NULL for the root. */
static struct condition describe(const struct instance *instance, const struct volume *volume, const struct part *part,
                                 const char *snapshot, struct arena *arena)
{
    const Advice *restore = volume == NULL ? ACTION(arena, SNAPSHOT_RESTORE, .project = instance->project,
                                                    .instance = instance->name, .name = snapshot)
                                           : ACTION(arena, VOLUME_RESTORE, .project = instance->project,
                                                    .pool = volume->pool, .volume = volume->name, .name = snapshot);
    return (struct condition){
        .kind = WARNING_REPLICA_EMPTIED,
        .object = CONDITION_INSTANCE,
        .project = instance->project,
        .name = instance->name,
        .part = part->name,
        .cause = arena_printf(arena, "Its %s has become empty. The snapshot \"%s\" has the last replicated contents.",
                              part->name, snapshot),
        .advice = advise(arena,
                         "Stop the instance, and run %p. If the data is not needed, delete that snapshot; "
                         "for a spool, also set " KEEP_LAST_CONTENTS_KEY "=false.",
                         restore)};
}

int last_contents_conditions(struct sql *sql, const struct instance *instance, const struct replica *newest,
                             struct arena *arena, struct condition **out, size_t *count, struct error *err)
{
    struct followers followers = {0};
    *count = 0;
    if (str_empty(newest->empty_parts)) {
        return STATUS_OK;
    }
    if (followers_load(sql, instance, arena, &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = arena_alloc(arena, (followers.count + 1) * sizeof **out);
    for (size_t i = 0; i <= followers.count; i++) {
        const struct volume *volume = i == 0 ? NULL : &followers.volumes[i - 1];
        const struct part part = volume == NULL ? root_part(instance) : volume_part(volume, arena);
        const char *snapshot = NULL;
        if (find_kept(sql, newest, &part, arena, &snapshot, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (snapshot != NULL) {
            (*out)[(*count)++] = describe(instance, volume, &part, snapshot, arena);
        }
    }
    return STATUS_OK;
}
