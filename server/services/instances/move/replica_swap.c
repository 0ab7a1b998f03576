/* See replica_swap.h. */
#include "replica_swap.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/members.h"
#include "server/model/storage/volume_contents.h"
#include "server/services/instances/policy/rest_mark.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/replica_exact.h"
#include "server/services/volumes/volumes.h"
#include "source_places.h"

enum { RELEASE_MS = 5000 }; /* the instance is stopped meanwhile */

struct swapped_volume {
    int64_t row; /* of a custom volume; 0 for the root */
    const struct transfer *transfer;
    bool keeps_contents;
};

/* ---- planning ---- */

static void add_volume(struct replica_swap *swap, int64_t row, const struct settings *config, struct transfer *transfer,
                       const char *replica)
{
    swap->volumes = arena_grow(op_arena(transfer->op), swap->volumes, swap->count, sizeof *swap->volumes);
    swap->volumes[swap->count++] =
        (struct swapped_volume){row, transfer, config_flag(config, KEEP_LAST_CONTENTS_KEY, true) != 0};
    transfer->replica = replica != NULL ? replica_volume(transfer, replica) : NULL;
    transfer->compare = swap->replaces && !swap->exact;
}

/* The destination is still asked for the snapshot, and fetches it if the files are missing. */
static void take_over_snapshot(struct transfer_part *snapshot, const char *copy)
{
    snapshot->target->id = (char *)copy;
    snapshot->recorded = false;
}

static const struct replica *find_replica(const struct replica *rows, size_t count, int64_t pool, int64_t snapshot)
{
    for (size_t i = 0; i < count; i++) {
        if (rows[i].snapshot == snapshot && rows[i].pool_id == pool) {
            return &rows[i];
        }
    }
    return NULL;
}

/* `usable` counts those to which the instance could fail over after the move. */
static int count_other_replicas(struct sql *sql, struct replica_swap *swap, const struct transfer *root,
                                int64_t *usable, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT r.node_id, r.storage_pool_id, n.state FROM instances_replicas r"
                  " JOIN nodes n ON n.id = r.node_id WHERE r.instance_id = ?1 AND r.snapshot_id = 0"
                  " AND r.node_id NOT IN (?2, ?3) AND r.state <> ?4",
                  "iiii", swap->instance, (int64_t)root->member, (int64_t)root->from, (int64_t)REPLICA_DAMAGED);
    swap->is_only_replica = true;
    while (sql_next(rows)) {
        swap->is_only_replica = false;
        *usable += member_online(the_daemon, (uint64_t)sql_int(rows, 0)) && sql_int(rows, 1) == root->owner.pool_id &&
                   sql_int(rows, 2) != MEMBER_EVACUATED;
    }
    return sql_done(rows, err);
}

static bool lacks_replicas(const struct instance *instance, int64_t usable)
{
    const char *text = settings_get(&instance->expanded.config, "replica.members");
    int64_t wanted = 0;
    return text != NULL && parse_i64(text, 0, INT64_MAX, &wanted) == 0 && usable < wanted;
}

static int start_from_replica(struct sql *sql, struct replica_swap *swap, const struct replica *replica,
                              struct arena *arena, struct error *err)
{
    if (replica_is_exact(sql, replica, &swap->exact, err) != STATUS_OK ||
        replica_parts_load(sql, swap->instance, arena, &swap->parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    swap->replaces = true;
    swap->exact = swap->exact && !replica_predates_evidence(replica);
    swap->empty_parts = replica->empty_parts;
    return STATUS_OK;
}

int replica_swap_plan_root(struct sql *sql, struct replica_swap *swap, const struct instance *now,
                           const struct instance *there, struct transfer *root, struct error *err)
{
    const struct replica_filter filter = {.instance = now->id, .member = root->member};
    struct arena *arena = op_arena(root->op);
    struct replica *rows = NULL;
    size_t count = 0;
    *swap = (struct replica_swap){.op = root->op, .instance = now->id, .rest_mark = rest_mark(&now->power)};
    if (unsearched_check_replica(sql, now->id, root->member, err) != STATUS_OK ||
        replicas_load(sql, &filter, arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && root->member != now->member; i++) {
        if (rows[i].state == REPLICA_HELD) {
            return replica_refuse_held(&rows[i], err);
        }
    }
    const struct replica *replica = find_replica(rows, count, now->pool_id, 0);
    if (root->member == now->member || root->owner.pool_id != now->pool_id) {
        return STATUS_OK;
    }
    if (replicas_check_replaceable(sql, &filter, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t usable = 0;
    bool is_remote = false;
    if (count_other_replicas(sql, swap, root, &usable, err) != STATUS_OK ||
        pool_is_remote(sql, now->pool_id, &is_remote, err) != STATUS_OK ||
        (replica != NULL && start_from_replica(sql, swap, replica, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (replica == NULL && (is_remote || !lacks_replicas(there, usable))) {
        return STATUS_OK;
    }
    add_volume(swap, 0, &now->expanded.config, root, replica != NULL ? replica->volume : NULL);
    for (size_t i = 0; i < root->snapshot_count && swap->exact; i++) {
        const struct replica *copy = find_replica(rows, count, now->pool_id, root->snapshots[i].row);
        if (copy != NULL) {
            take_over_snapshot(&root->snapshots[i], copy->volume);
        }
    }
    return STATUS_OK;
}

void replica_swap_plan_volume(struct replica_swap *swap, const struct volume *volume, struct transfer *transfer)
{
    const int64_t row = volume->id;
    if (swap->count == 0 || volume->remote) {
        return;
    }
    const struct replica_part *replica = replica_parts_find(&swap->parts, transfer->member, row, 0);
    add_volume(swap, row, &volume->config, transfer, replica != NULL ? replica->volume : NULL);
    for (size_t i = 0; i < transfer->snapshot_count && swap->exact; i++) {
        const struct replica_part *copy =
            replica_parts_find(&swap->parts, transfer->member, row, transfer->snapshots[i].row);
        if (copy != NULL) {
            take_over_snapshot(&transfer->snapshots[i], copy->volume);
        }
    }
}

/* ---- checking the snapshots ---- */

static bool has_checksums(const struct transfer *transfer)
{
    const char *driver = transfer->volume.target->pool->driver;
    return str_eq(driver, "btrfs") || str_eq(driver, "zfs");
}

/* Returns "" if the volume is missing or cannot be read. */
static const char *read_digest(const struct transfer *transfer, uint64_t member,
                               const Covey__Internal__V1__VolumeSpec *volume)
{
    Covey__Internal__V1__VolumeDigest *answer = NULL;
    const struct agent_route route = to_agent_until_cancelled(transfer->op, member, TRANSFER_MS);
    return agent_digest_volume(route, volume, &answer, ERROR_IGNORED) == STATUS_OK ? answer->digest : "";
}

struct replacement {
    const struct transfer *transfer;
    char id[37];
};

static int write_replacement(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct replacement *in = ud;
    const struct transfer *transfer = in->transfer;
    return copy_add(sql, transfer->owner, VOLUME_SNAPSHOT, transfer->member, in->id, op_uuid(transfer->op), err);
}

/* With checksums, damage cannot pass as data, so contents can only differ after a write. Reading every snapshot would
 * cost far more than sending them, because they share their data. */
static bool is_known_unchanged(const struct transfer *transfer, const Covey__Internal__V1__VolumeSpec *copy)
{
    const struct agent_route route = to_agent_until_cancelled(transfer->op, transfer->member, TRANSFER_MS);
    return has_checksums(transfer) &&
           replica_agent_check_snapshot_unchanged(route, copy, NULL, ERROR_IGNORED) == STATUS_OK;
}

static int check_snapshot(const struct transfer *transfer, struct transfer_part *snapshot, struct error *err)
{
    struct replacement replacement = {.transfer = transfer};
    Covey__Internal__V1__VolumeSpec copy = *snapshot->source;
    copy.pool = snapshot->target->pool;
    copy.id = snapshot->target->id;
    if (is_known_unchanged(transfer, &copy)) {
        return STATUS_OK;
    }
    const char *found = read_digest(transfer, transfer->member, &copy);
    if (!str_empty(found) && str_eq(found, read_digest(transfer, transfer->from, snapshot->source))) {
        return STATUS_OK;
    }
    log_warn("instance.move", "volume=%s text=\"the replica's snapshot is sent again\"", copy.id);
    uuid_new(replacement.id);
    snapshot->target->id = arena_strdup(op_arena(transfer->op), replacement.id);
    snapshot->recorded = true;
    return op_write(transfer->op, replacement.id, write_replacement, &replacement, NULL, err);
}

int replica_check_files(struct agent_route route, const Covey__Internal__V1__VolumeSpec *volume, bool may_be_bare,
                        struct error *err)
{
    const int status = replica_agent_merge_volume(route, volume, NULL, err);
    /* ExamineContents fails only if the root directory itself is missing. */
    return status == STATUS_DATA_LOSS && may_be_bare ? replica_agent_examine_contents(route, volume, NULL, err)
                                                     : status;
}

int replica_check_source(struct op *op, uint64_t member, const Covey__Internal__V1__VolumeSpec *root, bool may_be_bare,
                         struct error *err)
{
    struct error why = ERROR_INIT; /* the copy reports any other failure */
    if (replica_check_files(to_agent_until_cancelled(op, member, TRANSFER_MS), root, may_be_bare, &why) !=
        STATUS_DATA_LOSS) {
        return STATUS_OK;
    }
    error_set(err, STATUS_DATA_LOSS, "%s", why.text);
    return error_hint_shell(err, ". To continue from a replica, run \"covey replica promote\"");
}

static bool is_empty(const struct transfer *transfer, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume)
{
    Covey__Internal__V1__VolumeContents *answer = NULL;
    const struct agent_route route = to_agent_until_cancelled(transfer->op, member, TRANSFER_MS);
    return replica_agent_examine_contents(route, volume, &answer, ERROR_IGNORED) == STATUS_OK &&
           answer->contents == CONTENTS_EMPTY;
}

static bool is_replica_empty(const struct transfer *transfer)
{
    return is_empty(transfer, transfer->member, transfer->replica);
}

/* Only an update saves the last contents of an emptied volume, and it takes them from a replica. */
static int check_last_contents(const struct swapped_volume *volume, struct error *err)
{
    const struct transfer *transfer = volume->transfer;
    if (!volume->keeps_contents || transfer->replica == NULL ||
        !is_empty(transfer, transfer->from, transfer->volume.source) || is_replica_empty(transfer)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "%s has become empty, and the move would replace the only replica with its last contents",
              volume->row == 0 ? "The root disk" : transfer->subject);
    return error_hint_shell(err, ". Run \"covey replica update\" first, which saves them as a snapshot");
}

/* A move keeps no last contents, so a root without any entry may replace only a replica that is empty too. */
static int check_root(const struct transfer *root, struct error *err)
{
    const int status = replica_check_source(root->op, root->from, root->volume.source, false, err);
    return status != STATUS_OK && is_replica_empty(root)
               ? replica_check_source(root->op, root->from, root->volume.source, true, err)
               : status;
}

/* The new volumes have no places, so even a move that replaces no replica would end the evidence. */
static int check_not_older(const struct replica_swap *swap, struct error *err)
{
    struct older_source older = {};
    const int status = swap->op != NULL
                           ? source_places_find_older(swap->op, swap->instance, op_arena(swap->op), &older, err)
                           : STATUS_OK;
    if (status != STATUS_OK || older.place == NULL) {
        return status;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "%s",
              older.lacks_source
                  ? "A replica has a volume that the instance's member has lost"
                  : "A disk of the instance may have gone back to an older state, and then lacks writes of a replica");
    return error_hint_shell(err, ". Run \"covey replica update\" first, which keeps the replica as a -lost copy");
}

int replica_swap_check_snapshots(const struct replica_swap *swap, struct error *err)
{
    if (check_not_older(swap, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!swap->replaces) {
        return STATUS_OK;
    }
    const struct transfer *root = swap->volumes[0].transfer;
    if (check_root(root, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < swap->count; i++) {
        const struct transfer *transfer = swap->volumes[i].transfer;
        if (swap->is_only_replica && check_last_contents(&swap->volumes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < transfer->snapshot_count; k++) {
            struct transfer_part *snapshot = &transfer->snapshots[k];
            if (!snapshot->recorded && check_snapshot(transfer, snapshot, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

/* ---- the switch ---- */

void replica_swap_release_source(const struct replica_swap *swap)
{
    if (swap->count == 0) {
        return;
    }
    const struct transfer *root = swap->volumes[0].transfer;
    struct error why = ERROR_INIT; /* the copy is complete, so the move no longer depends on the source */
    if (agent_forget_instance(to_agent_as_leader(root->from, op_arena(root->op), RELEASE_MS), root->moved, NULL,
                              &why) != STATUS_OK) {
        log_warn("instance.move", "instance=%s error=\"%s\"", root->moved->name, why.text);
    }
}

static int claim_snapshot(struct sql *sql, const struct swapped_volume *volume, const char *id, struct error *err)
{
    if (sql_exec(sql, err,
                 volume->row == 0 ? "DELETE FROM instances_replicas WHERE volume = ?1"
                                  : "DELETE FROM instances_replicas_parts WHERE volume = ?1",
                 "s", id) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_changes(sql) == 1 ? STATUS_OK
                                 : error_set(err, STATUS_ABORTED, "The replica on the target was deleted meanwhile");
}

/* The move has already marked the source for removal. */
static int keep_source(struct sql *sql, const struct swapped_volume *volume, const struct transfer_part *part,
                       struct replica row, struct error *err)
{
    row.snapshot = part->row;
    row.pool_id = volume->transfer->owner.pool_id;
    row.volume = part->source->id;
    const struct replica_part custom = {.instance = row.instance,
                                        .kind = row.snapshot == 0 ? PART_VOLUME : PART_SNAPSHOT,
                                        .of = volume->row,
                                        .snapshot = row.snapshot,
                                        .member = row.member,
                                        .pool_id = row.pool_id,
                                        .volume = row.volume,
                                        .taken_ns = row.taken_ns};
    if (copy_claim(sql, row.volume, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume->row == 0 ? replica_insert(sql, &row, true, err) : replica_part_add(sql, &custom, err);
}

static int swap_volume(struct sql *sql, const struct swapped_volume *volume, const struct replica *kept,
                       struct error *err)
{
    const struct transfer *transfer = volume->transfer;
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_part *snapshot = &transfer->snapshots[i];
        if ((!snapshot->recorded && claim_snapshot(sql, volume, snapshot->target->id, err) != STATUS_OK) ||
            keep_source(sql, volume, snapshot, *kept, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return keep_source(sql, volume, &transfer->volume, *kept, err);
}

int replica_swap_switch(struct sql *sql, const struct replica_swap *swap, struct error *err)
{
    /* The time identifies the newest replica, even if clocks were set back. */
    static const char newest[] =
        "SELECT max(?2, coalesce(max(taken_date), 0) + 1) FROM instances_replicas WHERE instance_id = ?1";
    if (swap->count == 0) {
        return STATUS_OK;
    }
    const struct transfer *root = swap->volumes[0].transfer;
    struct replica kept = {.instance = swap->instance, .member = root->from, .empty_parts = swap->empty_parts};
    const int64_t now_ns = time_unix_ns();
    /* An earlier version may have left a replica beside the instance. */
    if (replicas_drop(sql, &(struct replica_filter){.instance = swap->instance, .member = root->from}, err) !=
            STATUS_OK ||
        sql_get_int(sql, &kept.taken_ns, err, newest, "ii", swap->instance, now_ns) != STATUS_OK) {
        return (int)err->code;
    }
    kept.ahead_ns = kept.taken_ns - now_ns;
    kept.rest_mark = swap->rest_mark;
    for (size_t i = 0; i < swap->count; i++) {
        if (swap_volume(sql, &swap->volumes[i], &kept, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return replicas_drop(sql, &(struct replica_filter){.instance = swap->instance, .member = root->member}, err);
}

void replica_swap_merge(const struct replica_swap *swap)
{
    for (size_t i = 0; i < swap->count && swap->replaces; i++) {
        const struct transfer *transfer = swap->volumes[i].transfer;
        const struct agent_route route = to_agent(transfer->member, op_arena(transfer->op), TRANSFER_MS);
        struct error why = ERROR_INIT; /* the next use of the volume tries again, and reports a failure */
        if (!has_checksums(transfer) &&
            replica_agent_merge_volume(route, transfer->volume.target, NULL, &why) != STATUS_OK) {
            log_warn("instance.move", "volume=%s error=\"%s\"", transfer->id, why.text);
        }
    }
}

static void mark_kept_volumes(const struct replica_swap *swap)
{
    struct arena *arena = op_arena(swap->op);
    Covey__Internal__V1__VolumeSpec **volumes =
        (Covey__Internal__V1__VolumeSpec **)arena_alloc(arena, swap->count * sizeof(void *));
    for (size_t i = 0; i < swap->count; i++) {
        volumes[i] = swap->volumes[i].transfer->volume.source;
    }
    source_places_mark_kept(to_agent(swap->volumes[0].transfer->from, arena, RELEASE_MS), swap->instance, volumes,
                            swap->count, arena);
}

void replica_swap_finish(const struct replica_swap *swap)
{
    if (swap->count > 0) {
        mark_kept_volumes(swap);
    }
    for (size_t i = 0; i < swap->count; i++) {
        const struct transfer *transfer = swap->volumes[i].transfer;
        struct arena *arena = op_arena(transfer->op);
        Covey__Internal__V1__VolumeNames names = COVEY__INTERNAL__V1__VOLUME_NAMES__INIT;
        names.pool = transfer->volume.source->pool;
        volume_name_add(&names, transfer->volume.source->kind, transfer->volume.source->id, "", arena);
        for (size_t k = 0; k < transfer->snapshot_count; k++) {
            volume_name_add(&names, VOLUME_SNAPSHOT, transfer->snapshots[k].source->id, "", arena);
        }
        if (agent_name_volumes(to_agent(transfer->from, arena, RELEASE_MS), &names, NULL, ERROR_IGNORED) != STATUS_OK) {
            return; /* the next update removes the links of the volumes, and nothing depends on them */
        }
    }
}
