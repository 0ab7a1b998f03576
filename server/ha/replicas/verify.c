/* The operation that verifies an instance's replicas. Each member reads its own volumes, and only digests travel.
 * The copy of a snapshot is compared with the snapshot. The instance has changed since its last update, so the copy of
 * its root or of a custom volume is compared with the hidden snapshot that was sent, or with that snapshot's stored
 * digest. A copy that differs is marked or dropped, and the sweep repairs it. If an update would take the instance for
 * unchanged, its current volumes are read too (docs/design/unchanged.md). */
#include "verify.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "idle.h"
#include "replicas.h"
#include "send_volumes.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/names.h"
#include "server/core/operations/interrupt.h"
#include "server/core/scheduler/self_request.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/model/storage/volume_disks.h"
#include "server/services/instances/move/replica_swap.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/transfer/transfer.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/replica_exact.h"
#include "usability.h"

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
typedef Covey__V1__InstanceReplicasRequest Request;

enum { FAILURES_NAMED_MAX = 3 }; /* in the operation's error; its metadata has all */

enum outcome { OUTCOME_UNCHECKED, OUTCOME_EQUAL, OUTCOME_DIFFERENT };

struct comparison {
    const struct replica *replica; /* that the copy belongs to */
    const char *name;
    bool is_snapshot, is_missing;
    bool is_replaced;  /* it differs, and the sweep sends it again */
    bool is_held;      /* the evidence points to its source */
    bool lacks_change; /* it equals what was sent, but not the instance's current data */
    VolumeSpec *copy;
    const VolumeSpec *live; /* the instance's own root or volume; NULL for a snapshot */
    VolumeSpec *source;     /* NULL if it was not kept */
    const char *expected;   /* the source's digest, once it is known */
    const char *found;      /* the same for the copy */
    enum outcome outcome;
    const char *reason; /* for any outcome but EQUAL */
};

struct verification {
    struct op *op;
    const Request *request;
    struct arena *arena;
    struct online_members online;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    struct replica_assessment assessment;
    struct comparison *items, *current;
    size_t count;
    struct idle_check idle;
    bool needs_update;  /* the replicas lack a write that updates would not notice */
    bool doubts_source; /* an update would replace good replicas */
    bool has_bad_disk;  /* the instance's member has a failing disk */
    bool was_held;      /* by an earlier verification */
    bool is_intact;     /* the current volumes are known to have the data that was sent */
};

/* ---- what to compare ---- */

/* Returns a volume like `model`, with another ID. */
static VolumeSpec *sibling(const VolumeSpec *model, const char *id, bool is_snapshot, struct arena *arena)
{
    VolumeSpec *volume = arena_memdup(arena, model, sizeof *model);
    volume->id = arena_strdup(arena, id);
    volume->kind = is_snapshot ? VOLUME_SNAPSHOT : model->kind;
    return volume;
}

static void add_comparison(struct verification *in, struct comparison one)
{
    in->items = arena_grow(in->arena, in->items, in->count, sizeof one);
    in->items[in->count++] = one;
}

/* Adds `one`, the copy of the custom volume `of` or (0) of the root, and the copies of its snapshots. */
static int plan_volume(struct sql *sql, struct verification *in, struct comparison one, int64_t of,
                       const VolumeSpec *live, struct error *err)
{
    static const char of_root[] =
        "SELECT s.name, s.volume, r.volume FROM instances_replicas r JOIN instances_snapshots s ON s.id = r.snapshot_id"
        " AND s.instance_id = ?1 WHERE r.instance_id = ?1 AND r.node_id = ?2 AND r.storage_pool_id = ?3 ORDER BY s.id";
    static const char of_volume[] =
        "SELECT s.name, s.volume, r.volume FROM instances_replicas_parts r JOIN storage_volumes_snapshots s"
        " ON s.id = r.snapshot_id WHERE r.instance_id = ?1 AND r.node_id = ?2 AND s.storage_volume_id = ?3"
        " ORDER BY s.id";
    const struct replica *replica = one.replica;
    one.source = replica_source_spec(&in->assessment.parts, live, of, replica->taken_ns, in->arena);
    one.live = live;
    if (replica_digest_find(sql, replica, live, of, &one.expected, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_comparison(in, one);
    struct sql_stmt *s = sql_query(sql, of == 0 ? of_root : of_volume, "iii", replica->instance,
                                   (int64_t)replica->member, of == 0 ? replica->pool_id : of);
    while (sql_next(s)) {
        add_comparison(
            in, (struct comparison){.replica = replica,
                                    .name = arena_printf(in->arena, "snapshot %s of %s", sql_text(s, 0), one.name),
                                    .is_snapshot = true,
                                    .source = sibling(live, sql_text(s, 1), true, in->arena),
                                    .copy = sibling(one.copy, sql_text(s, 2), true, in->arena)});
    }
    return sql_done(s, err);
}

static int plan_custom(struct sql *sql, struct verification *in, const struct replica *replica,
                       const struct volume *volume, struct error *err)
{
    const struct replica_part *part = replica_parts_find(&in->assessment.parts, replica->member, volume->id, 0);
    struct comparison one = {.replica = replica,
                             .name = arena_printf(in->arena, "volume %s/%s", volume->pool, volume->name)};
    VolumeSpec *live = NULL;
    if (part == NULL) {
        one.reason = "the replica lacks it";
        add_comparison(in, one);
        return STATUS_OK;
    }
    if (volume_spec(sql, volume, in->arena, &live, err) != STATUS_OK ||
        replica_copy_spec(sql, live, volume->pool_id, replica->member, part->volume, in->arena, &one.copy, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return plan_volume(sql, in, one, volume->id, live, err);
}

static int plan_replica(struct sql *sql, struct verification *in, const struct replica *replica,
                        const struct followers *followers, struct error *err)
{
    struct comparison one = {.replica = replica, .name = "root disk"};
    const VolumeSpec *live = root_volume(in->spec, in->arena);
    if (replica->pool_id != in->instance->pool_id) {
        one.reason = "it is in the instance's former storage pool";
        add_comparison(in, one);
        return STATUS_OK;
    }
    if (replica_copy_spec(sql, live, replica->pool_id, replica->member, replica->volume, in->arena, &one.copy, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    int status = plan_volume(sql, in, one, 0, live, err);
    for (size_t i = 0; i < followers->count && status == STATUS_OK; i++) {
        status = plan_custom(sql, in, replica, &followers->volumes[i], err);
    }
    return status;
}

static int read_plan(struct sql *sql, void *ud, struct error *err)
{
    struct verification *in = ud;
    struct followers followers;
    in->count = 0;
    if (instance_load(sql, in->request->project, in->request->instance, in->arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, in->arena, &in->spec, err) != STATUS_OK ||
        followers_load(sql, in->instance, in->arena, &followers, err) != STATUS_OK ||
        replicas_assess(sql, in->instance, &in->online, NULL, in->arena, &in->assessment, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t faults = 0;
    if (sql_get_int(sql, &faults, err,
                    "SELECT count(*) FROM warnings WHERE type_code IN (?1, ?2) AND node_id = ?3 AND status <> ?4",
                    "iiii", (int64_t)WARNING_DISK_FAULT, (int64_t)WARNING_POOL_DAMAGED, (int64_t)in->instance->member,
                    (int64_t)WARNING_RESOLVED) != STATUS_OK) {
        return (int)err->code;
    }
    in->has_bad_disk = faults > 0;
    for (size_t i = 0; i < in->assessment.count; i++) {
        if (plan_replica(sql, in, in->assessment.items[i].replica, &followers, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return in->count > 0 ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "The instance has no replicas");
}

static int plan(struct verification *in, struct error *err)
{
    online_members(&in->online, in->arena);
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, in, NULL, err);
}

/* ---- comparing ---- */

static int read_source(struct verification *in, struct comparison *one, struct error *err)
{
    if (one->source == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "nothing is known about its source; update the replicas");
    }
    const char *digest = NULL;
    if (instance_reachable(in->instance, err) != STATUS_OK ||
        replica_digest(in->op, in->instance->member, one->source, &digest, err) != STATUS_OK) {
        return error_prefix(err, "its source cannot be read");
    }
    if (str_empty(digest)) {
        return error_set(err, STATUS_DATA_LOSS, "its source is missing on %s", in->instance->member_name);
    }
    for (struct comparison *other = one; other < in->items + in->count; other++) {
        if (other->source != NULL && str_eq(other->source->id, one->source->id)) {
            other->expected = digest;
        }
    }
    return STATUS_OK;
}

/* A volume that was deleted or moved while it was read proves nothing. */
static int write_difference(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct verification *in = ud;
    const struct comparison *one = in->current;
    struct verification now = {.request = in->request, .arena = in->arena, .online = in->online};
    if (read_plan(sql, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < now.count && now.instance->member == in->instance->member; i++) {
        if (now.items[i].copy != NULL && str_eq(now.items[i].copy->id, one->copy->id)) {
            return one->is_snapshot || one->is_missing
                       ? replicas_drop_copy(sql, one->replica->instance, one->copy->id, err)
                       : replicas_mark(sql, &(struct replica_filter){.id = one->replica->id}, REPLICA_DAMAGED, err);
        }
    }
    return error_set(err, STATUS_ABORTED, "it was moved or deleted meanwhile");
}

static int read_copy(struct verification *in, struct comparison *one, struct error *err)
{
    if (!member_online(the_daemon, one->replica->member)) {
        return error_set(err, STATUS_UNAVAILABLE, "the member is offline");
    }
    return one->found != NULL ? STATUS_OK : replica_digest(in->op, one->replica->member, one->copy, &one->found, err);
}

enum vote { SOURCE_STANDS, SOURCE_OUTVOTED, SOURCE_SUSPECT, VOTE_INCOMPLETE };

/* The disks of machines have no copy-on-write on btrfs, and therefore no checksums. */
static bool has_checksums(const VolumeSpec *volume)
{
    return str_eq(volume->pool->driver, "zfs") || (str_eq(volume->pool->driver, "btrfs") && !volume_has_disk(volume));
}

/* If two copies of a snapshot agree and none equals it, the snapshot itself is probably damaged. A copy that cannot be
 * read may be the second one. A failing disk counts against a snapshot that no copy and no checksum confirms. */
static enum vote vote_on_source(struct verification *in, const struct comparison *one)
{
    size_t agreeing = 0, unread = 0;
    for (struct comparison *other = in->items; other < in->items + in->count; other++) {
        if (other->source == NULL || !str_eq(other->source->id, one->source->id)) {
            continue;
        }
        if (read_copy(in, other, ERROR_IGNORED) != STATUS_OK) {
            unread++;
        } else if (str_eq(other->found, one->expected)) {
            return SOURCE_STANDS;
        } else {
            agreeing += str_eq(other->found, one->found);
        }
    }
    if (agreeing >= 2) {
        return SOURCE_OUTVOTED;
    }
    if (in->has_bad_disk && !has_checksums(one->source)) {
        return SOURCE_SUSPECT;
    }
    return unread > 0 && one->is_snapshot ? VOTE_INCOMPLETE : SOURCE_STANDS;
}

static int compare(struct verification *in, struct comparison *one, struct error *err)
{
    if ((one->expected == NULL && read_source(in, one, err) != STATUS_OK) || read_copy(in, one, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(one->found, one->expected)) {
        one->outcome = OUTCOME_EQUAL;
        return STATUS_OK;
    }
    const enum vote vote = one->source != NULL && !str_empty(one->found) ? vote_on_source(in, one) : SOURCE_STANDS;
    if (vote == VOTE_INCOMPLETE) {
        one->outcome = OUTCOME_DIFFERENT;
        one->reason = "it differs from its source, and is kept until the other copies can be read";
        return STATUS_OK;
    }
    if (vote == SOURCE_OUTVOTED || vote == SOURCE_SUSPECT) {
        one->outcome = OUTCOME_DIFFERENT;
        one->is_held = in->doubts_source = true;
        one->reason =
            arena_printf(in->arena, "it %s and is kept; the snapshot on %s may be damaged",
                         vote == SOURCE_OUTVOTED ? "equals another copy" : "differs from a source on a failing disk",
                         in->instance->member_name);
        return STATUS_OK;
    }
    if (in->doubts_source) {
        one->outcome = OUTCOME_DIFFERENT;
        one->reason = "it differs from its source, and is not sent again while the instance's data may be damaged";
        return STATUS_OK;
    }
    in->current = one;
    one->is_missing = str_empty(one->found);
    if (daemon_write(the_daemon, NULL, write_difference, in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    one->outcome = OUTCOME_DIFFERENT;
    one->is_replaced = true;
    one->reason = one->is_missing ? "it is missing, and will be sent again"
                                  : "it differs from its source, and will be sent again";
    return STATUS_OK;
}

static int compare_all(struct verification *in, bool snapshots, struct error *err)
{
    for (struct comparison *one = in->items; one < in->items + in->count; one++) {
        struct error why = ERROR_INIT;
        if (one->is_snapshot == snapshots && one->reason == NULL && compare(in, one, &why) != STATUS_OK) {
            one->reason = arena_printf(in->arena, "it was not compared: %s", why.text);
        }
        if (leads_still(err) != STATUS_OK || op_check_cancelled(in->op, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the instance's current volumes ---- */

/* Considers the replicas that the last update has written or confirmed. */
static int read_idle_check(struct sql *sql, void *ud, struct error *err)
{
    struct verification *in = ud;
    struct replica_targets holders = {0};
    for (size_t i = 0; i < in->assessment.count && holders.count < REPLICAS_MAX; i++) {
        const struct replica_status *status = &in->assessment.items[i];
        if (!status->faulty && status->replica->taken_ns == in->assessment.items[0].replica->taken_ns) {
            holders.members[holders.count++] = status->replica->member;
        }
    }
    return idle_check_load(sql, in->instance, &in->online, &holders, in->arena, &in->idle, err);
}

static bool is_current_copy(const struct verification *in, const struct comparison *one, const VolumeSpec *live)
{
    return one->live != NULL && one->reason == NULL && str_eq(one->live->id, live->id) &&
           one->replica->taken_ns == in->idle.replicas[0]->taken_ns;
}

/* Readable data with checksums is sound, so updates have missed a write. Without checksums,
 * bytes that change without their times point to the disk. */
static void report_silent_change(struct verification *in, struct comparison *one, const struct error *failure)
{
    const char *member = in->instance->member_name;
    if (failure->code != STATUS_OK) {
        one->reason = arena_printf(in->arena, "it is kept, because the instance's own data on %s cannot be read: %s",
                                   member, failure->text);
        one->is_held = failure->code != STATUS_UNAVAILABLE && failure->code != STATUS_DEADLINE_EXCEEDED;
        in->doubts_source = true;
        return;
    }
    one->outcome = OUTCOME_DIFFERENT;
    if (has_checksums(one->live)) {
        one->reason = "it lacks a change that no update has noticed, and will be sent again";
        one->is_replaced = one->lacks_change = in->needs_update = true;
        return;
    }
    one->reason =
        arena_printf(in->arena, "it %sis kept; the data on %s has changed without a recorded write, and may be damaged",
                     one->found != NULL ? "has the data that was sent and " : "", member);
    one->is_held = in->doubts_source = true;
}

/* Returns whether the volume has the data that was sent. If not, a copy that lacks that data too says nothing about the
 * volume. One that cannot be read may be the only sound one. */
static bool compare_current(struct verification *in, const VolumeSpec *live)
{
    struct error failure = ERROR_INIT;
    const char *digest = "";
    bool is_intact = false;
    if (replica_digest(in->op, in->instance->member, live, &digest, &failure) == STATUS_CANCELLED) {
        return false;
    }
    for (struct comparison *one = in->items; one < in->items + in->count; one++) {
        if (!is_current_copy(in, one, live) ||
            (one->expected == NULL && read_source(in, one, ERROR_IGNORED) != STATUS_OK)) {
            continue;
        }
        if (str_eq(digest, one->expected)) {
            is_intact = true;
        } else if ((read_copy(in, one, ERROR_IGNORED) != STATUS_OK || str_eq(one->found, one->expected)) &&
                   idle_check_source(&in->idle, TRANSFER_MS, in->arena)) { /* the instance may have written meanwhile */
            report_silent_change(in, one, &failure);
        }
    }
    return is_intact;
}

/* Returns whether the current volumes are known to have the data that was sent. */
static bool compare_current_volumes(struct verification *in)
{
    if (!member_online(the_daemon, in->instance->member) || !idle_check_source(&in->idle, TRANSFER_MS, in->arena)) {
        return false;
    }
    bool is_intact = compare_current(in, in->idle.source->volume);
    for (size_t i = 0; i < in->idle.source->n_others; i++) {
        is_intact = compare_current(in, in->idle.source->others[i]->volume) && is_intact;
    }
    return is_intact;
}

static int compare_all_current(struct verification *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_idle_check, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        in->was_held = in->was_held || one->replica->state == REPLICA_HELD;
    }
    in->is_intact = compare_current_volumes(in);
    in->doubts_source = in->doubts_source || (in->was_held && !in->is_intact);
    return leads_still(err);
}

/* ---- holds ---- */

/* The verification of snapshots runs beside updates, which replace the rows of the replicas. */
static int write_holds(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct verification *in = ud;
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        const struct replica_filter filter = {.instance = in->instance->id, .member = one->replica->member};
        if (one->is_held && replicas_mark(sql, &filter, REPLICA_HELD, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int store_holds(struct verification *in, struct error *err)
{
    return in->doubts_source ? daemon_write(the_daemon, NULL, write_holds, in, NULL, NULL, NULL, err) : STATUS_OK;
}

static int write_release(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct verification *in = ud;
    return replicas_release(sql, in->instance->id, err);
}

/* An earlier doubt ends if everything is read again and is right, which is impossible after a write. */
static int release_holds(struct verification *in, struct error *err)
{
    if (!in->was_held || in->doubts_source) {
        return STATUS_OK;
    }
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        if (one->outcome != OUTCOME_EQUAL && !one->is_replaced) {
            in->doubts_source = true;
            return STATUS_OK;
        }
    }
    return daemon_write(the_daemon, NULL, write_release, in, NULL, NULL, NULL, err);
}

/* A held replica that equals what was sent must not end the warning. */
static void report_earlier_doubt(struct verification *in)
{
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        if (one->is_held) {
            return;
        }
    }
    for (struct comparison *one = in->items; one < in->items + in->count && in->doubts_source; one++) {
        if (one->replica->state == REPLICA_HELD && one->live != NULL && one->outcome == OUTCOME_EQUAL) {
            one->outcome = OUTCOME_UNCHECKED;
            one->reason = arena_printf(in->arena,
                                       "it has the data that was sent and is kept, because an earlier verification has "
                                       "found that the data on %s may be damaged",
                                       in->instance->member_name);
        }
    }
}

/* ---- the check without contents ---- */

enum { PROBE_MS = 3000 };

struct probe_round {
    struct arena arena;
    Request *requests;
    size_t count;
    uint64_t *silent; /* members that are not asked again */
    size_t silent_count;
    uint64_t member;    /* 0 = all */
    bool is_incomplete; /* a copy could not be checked */
    struct lacking_pool {
        uint64_t member;
        char *name;
    } * lacking; /* each lacks a listed volume */
    size_t lacking_count;
};

static void (*search_earlier)(uint64_t member, char **pools, size_t count);

void replicas_search_with(void (*search)(uint64_t member, char **pools, size_t count))
{
    search_earlier = search;
}

static void note_lacking(struct probe_round *round, uint64_t member, const char *pool)
{
    for (size_t i = 0; i < round->lacking_count; i++) {
        if (round->lacking[i].member == member && str_eq(round->lacking[i].name, pool)) {
            return;
        }
    }
    round->lacking = arena_grow(&round->arena, round->lacking, round->lacking_count, sizeof *round->lacking);
    round->lacking[round->lacking_count++] = (struct lacking_pool){member, arena_strdup(&round->arena, pool)};
}

/* A replica may have volumes in several pools, so each member gets one search. */
static void search_lacking(struct probe_round *round)
{
    char **pools = (char **)arena_alloc(&round->arena, (round->lacking_count + 1) * sizeof(void *));
    for (size_t i = 0; i < round->lacking_count; i++) {
        const uint64_t member = round->lacking[i].member;
        size_t count = 0;
        for (size_t k = i; k < round->lacking_count && member != 0; k++) {
            if (round->lacking[k].member == member) {
                pools[count++] = round->lacking[k].name;
                round->lacking[k].member = 0;
            }
        }
        if (count > 0) {
            search_earlier(member, pools, count);
        }
    }
}

static void probe_copy(struct probe_round *round, struct verification *in, struct comparison *one)
{
    const uint64_t member = one->replica->member;
    struct error why = ERROR_INIT;
    if (one->is_snapshot || one->copy == NULL || (round->member != 0 && round->member != member) ||
        !member_online(the_daemon, member) || members_contain(round->silent, round->silent_count, member)) {
        return;
    }
    const struct agent_route route = to_agent(member, in->arena, PROBE_MS);
    int status = replica_check_files(route, one->copy, replica_part_is_empty(one->replica, 0), &why);
    if (status == STATUS_NOT_FOUND) {
        note_lacking(round, member, one->copy->pool->name);
    } else if (status == STATUS_OK) {
        status = source_places_check_kept(route, one->replica, one->copy, in->arena, &why);
    }
    const bool is_lost = status == STATUS_NOT_FOUND || status == STATUS_DATA_LOSS;
    round->is_incomplete = round->is_incomplete || (status != STATUS_OK && !is_lost);
    if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED) {
        round->silent = arena_grow(&round->arena, round->silent, round->silent_count, sizeof member);
        round->silent[round->silent_count++] = member;
    } else if (is_lost && one->replica->state != REPLICA_DAMAGED) {
        in->current = one;
        if (daemon_write(the_daemon, NULL, write_difference, in, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK) {
            log_warn("replicas.damaged", "instance=%s member=%s error=\"%s\"", in->instance->name,
                     one->replica->location, why.text);
        }
    }
}

static void add_request(struct probe_round *round, const char *project, const char *name)
{
    Request request = COVEY__V1__INSTANCE_REPLICAS_REQUEST__INIT;
    request.project = arena_strdup(&round->arena, project);
    request.instance = arena_strdup(&round->arena, name);
    round->requests = arena_grow(&round->arena, round->requests, round->count, sizeof request);
    round->requests[round->count++] = request;
}

static void run_probes(struct probe_round *round)
{
    for (size_t i = 0; i < round->count; i++) {
        struct arena arena;
        struct verification in = {.request = &round->requests[i], .arena = &arena};
        arena_init(&arena);
        online_members(&in.online, &arena);
        if (daemon_read(the_daemon, DB_LOCAL, read_plan, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
            for (size_t k = 0; k < in.count; k++) {
                probe_copy(round, &in, &in.items[k]);
            }
        }
        arena_clear(&arena);
    }
    search_lacking(round);
}

void replicas_probe(const char *project, const char *name)
{
    struct probe_round round = {0};
    arena_init(&round.arena);
    add_request(&round, project, name);
    run_probes(&round);
    arena_clear(&round.arena);
}

/* After a recovery of the database, the search of a member's pools takes the place of this one. */
static int read_replicated(struct sql *sql, void *ud, struct error *err)
{
    struct probe_round *round = ud;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT p.name, i.name FROM instances i JOIN projects p ON p.id = i.project_id"
                                      " WHERE i.id IN (SELECT instance_id FROM instances_replicas"
                                      " WHERE ?1 = 0 OR (node_id = ?1 AND " IN_SEARCHED_POOL "))",
                                      "i", (int64_t)round->member);
    while (sql_next(rows)) {
        add_request(round, sql_text(rows, 0), sql_text(rows, 1));
    }
    return sql_done(rows, err);
}

bool replicas_probe_member(uint64_t member)
{
    struct probe_round round = {.member = member};
    arena_init(&round.arena);
    const int status = daemon_read(the_daemon, DB_LOCAL, read_replicated, &round, NULL, ERROR_IGNORED);
    if (status == STATUS_OK) {
        run_probes(&round);
    }
    arena_clear(&round.arena);
    return status == STATUS_OK && !round.is_incomplete;
}

void replicas_probe_all(void)
{
    replicas_probe_member(0);
}

/* ---- the operation ---- */

static int update_replicas(const struct verification *in, bool read_all, struct error *err)
{
    Request request = *in->request;
    request.read_all = read_all;
    const struct self_request update = {.service = "covey.v1.Replicas",
                                        .method = "UpdateInstanceReplicas",
                                        .request = &request.base,
                                        .wait_ms = TRANSFER_MS};
    return self_request_send(&update, in->arena, err);
}

/* A replica that a move or an earlier version has left has no known source. An update gives it one. */
static void update_if_unknown(struct verification *in)
{
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        if (one->source == NULL && one->expected == NULL && member_online(the_daemon, one->replica->member)) {
            update_replicas(in, false, ERROR_IGNORED); /* the comparisons show what is still unknown */
            return;
        }
    }
}

/* No sweep repeats this update, so the warning must stay if the update does not happen. */
static void send_missed_change(struct verification *in)
{
    bool keeps_copies = in->doubts_source;
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        keeps_copies = keeps_copies || (one->outcome == OUTCOME_DIFFERENT && !one->is_replaced);
    }
    if (!in->needs_update || (!keeps_copies && update_replicas(in, true, ERROR_IGNORED) == STATUS_OK)) {
        return;
    }
    for (struct comparison *one = in->items; one < in->items + in->count; one++) {
        if (one->lacks_change) {
            one->is_replaced = false;
            one->reason = "it lacks a change that no update has noticed, and was not sent again";
        }
    }
}

static Advice *advise_on_source(const struct verification *in)
{
    const struct instance *instance = in->instance;
    return advise(
        in->arena,
        "Check the instance's files and the disks of its member. If the files are damaged, promote a replica or "
        "restore a backup; a damaged snapshot can also be deleted. When they are right, run %p and %p.",
        ACTION(in->arena, REPLICA_UPDATE, .project = instance->project, .instance = instance->name,
               .flags = "read-all"),
        ACTION(in->arena, REPLICA_VERIFY, .project = instance->project, .instance = instance->name));
}

/* Whatever no repair will settle remains a warning until a verification succeeds. */
static void update_warning(const struct verification *in)
{
    const struct instance *instance = in->instance;
    struct warning warning = {.kind = WARNING_REPLICA_UNVERIFIED,
                              .project = instance->project,
                              .entity_url = instance_url(in->arena, "instances", instance->project, instance->name)};
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        if (one->outcome != OUTCOME_EQUAL && !one->is_replaced) {
            warning.advice = in->doubts_source || in->needs_update ? advise_on_source(in) : NULL;
            warning.peers = one->replica->location;
            warning.message =
                arena_printf(in->arena, "Instance \"%s\" failed the verification of its replicas: %s on %s: %s",
                             instance->name, one->name, one->replica->location, one->reason);
            warnings_raise(the_daemon, &warning);
            return;
        }
    }
    warnings_resolve(the_daemon, &warning);
}

static int report(struct verification *in, struct error *err)
{
    static const char *const names[] = {
        [OUTCOME_UNCHECKED] = "unchecked", [OUTCOME_EQUAL] = "equal", [OUTCOME_DIFFERENT] = "different"};
    json_t *results = json_array();
    const char *text = "";
    size_t failures = 0;
    for (const struct comparison *one = in->items; one < in->items + in->count; one++) {
        json_array_append_new(results, json_pack("{s:s, s:s, s:s, s:s}", "location", one->replica->location, "part",
                                                 one->name, "result", names[one->outcome], "reason",
                                                 one->reason != NULL ? one->reason : ""));
        if (one->outcome != OUTCOME_EQUAL && failures++ < FAILURES_NAMED_MAX) {
            text = arena_printf(in->arena, "%s; %s on %s: %s", text, one->name, one->replica->location, one->reason);
        }
    }
    op_set_metadata(in->op, "comparisons", results);
    return failures == 0 ? STATUS_OK
                         : error_set(err, STATUS_FAILED_PRECONDITION, "%zu of %zu copies failed the verification%s",
                                     failures, in->count, text);
}

static int verify_run(struct op *op, struct error *err)
{
    struct verification in = {
        .op = op,
        .arena = op_arena(op),
        .request = (const Request *)op_request(op, &covey__v1__instance_replicas_request__descriptor, err)};
    if (in.request == NULL || plan(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    update_if_unknown(&in);
    /* An update replaces the copies of the volumes, but not those of their snapshots. */
    const char *uuid = instance_uuid(in.instance);
    if (replicas_lock(uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool compared = plan(&in, err) == STATUS_OK && compare_all_current(&in, err) == STATUS_OK &&
                          store_holds(&in, err) == STATUS_OK && compare_all(&in, false, err) == STATUS_OK &&
                          store_holds(&in, err) == STATUS_OK;
    name_unlock(REPLICAS_LOCK, uuid);
    if (!compared || compare_all(&in, true, err) != STATUS_OK || store_holds(&in, err) != STATUS_OK ||
        release_holds(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    report_earlier_doubt(&in);
    send_missed_change(&in);
    update_warning(&in);
    return report(&in, err);
}

static const struct op_kind verify_kind = {.type = KIND_VERIFY_REPLICAS,
                                           .description = "Verifying replicas",
                                           .class = OP_TASK,
                                           .may_cancel = true,
                                           .ends_at_stop = true,
                                           .run = verify_run};

/* With a stored digest, a copy can be verified without the instance's member. */
static bool needs_source(const struct verification *in)
{
    bool known = false;
    for (size_t i = 0; i < in->count; i++) {
        known = known || in->items[i].expected != NULL;
    }
    return !known;
}

int verify_instance_replicas(struct rpc_call *call, const Request *request, Covey__V1__Operation **response,
                             struct error *err, void *ud)
{
    struct verification in = {.request = request, .arena = rpc_arena(call)};
    const char *project = project_or_default(request->project);
    int checks = plan(&in, err);
    if (checks == STATUS_OK && needs_source(&in) && instance_reachable(in.instance, err) != STATUS_OK) {
        checks = error_prefix(err, "The replicas cannot be compared with their source");
    }
    const struct op_spec op = {.kind = &verify_kind,
                               .project = project,
                               .resources_json = instance_resources(in.arena, project, request->instance),
                               .request = &request->base};
    return op_create_checked(call, &op, checks, response, err);
}

void verify_register(void)
{
    op_register(&verify_kind);
    returned_disks_register();
}
