/* See usability.h. */
#include "usability.h"

#include "proto/core/time_units.h"
#include "replicas.h"
#include "server/core/warnings/warnings.h"
#include "server/model/backups/copy_age.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/lineage.h"
#include "server/services/instances/policy/rest_mark.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/replica_exact.h"
#include "suspension.h"

#define MISSES_STOP_TEXT                                                                                               \
    "It was stopped after its replicas were last updated, so it waits for its host. \"covey replica promote\" fails "  \
    "it over without its last changes."

#define MAY_MISS_STOP_TEXT                                                                                             \
    "It is stopped, and its replicas are from a version that did not record whether they have its last changes, so "   \
    "it "                                                                                                              \
    "waits for its host. \"covey replica promote\" fails it over nevertheless."

#define MISSES_CHANGE_TEXT                                                                                             \
    "It is stopped, and was changed after its replicas were last updated, so it waits for its host. \"covey replica "  \
    "promote\" fails it over without its last changes."

struct subject {
    const struct instance *instance;
    struct followers followers;
    struct planned_shutdown shutdown;
    struct power power;
    bool salvages;        /* the caller has chosen the followers, and accepts damage */
    bool stopped_by_user; /* and no start is due */
    bool stays_down;      /* for any reason, and no start is due */
    struct arena *arena;
    struct replica_assessment *out;
};

/* `rows` has the creation times of snapshots that the replica lacks. Those since its update wait for the next one. */
static int count_missing(struct sql_stmt *rows, struct replica_status *status, struct error *err)
{
    while (sql_next(rows)) {
        status->missing_snapshots++;
        status->needs_update = status->needs_update || sql_int(rows, 0) < status->date_ns;
    }
    return sql_done(rows, err);
}

static int check_snapshots(struct sql *sql, const struct subject *in, struct replica_status *status, struct error *err)
{
    static const char of_root[] =
        "SELECT creation_date FROM instances_snapshots WHERE instance_id = ?1 AND operation = '' AND id NOT IN"
        " (SELECT snapshot_id FROM instances_replicas WHERE instance_id = ?1 AND node_id = ?2"
        " AND storage_pool_id = ?3)";
    static const char of_volume[] =
        "SELECT creation_date FROM storage_volumes_snapshots WHERE storage_volume_id = ?3 AND operation = ''"
        " AND id NOT IN (SELECT snapshot_id FROM instances_replicas_parts WHERE instance_id = ?1 AND node_id = ?2"
        " AND storage_volume_id = ?3)";
    const int64_t id = in->instance->id, member = (int64_t)status->replica->member;
    int result = count_missing(sql_query(sql, of_root, "iii", id, member, in->instance->pool_id), status, err);
    for (size_t i = 0; i < in->followers.count && result == STATUS_OK; i++) {
        result = count_missing(sql_query(sql, of_volume, "iii", id, member, in->followers.volumes[i].id), status, err);
    }
    return result;
}

/* Returns a fault that an update repairs, or NULL. */
static const char *find_data_fault(const struct subject *in, const struct replica *replica)
{
    if (replica_is_missing(replica)) {
        return "the replica that the recovered database lists no longer exists";
    }
    if (replica->state == REPLICA_DAMAGED && !in->salvages) {
        return "the replica differs from its source";
    }
    if (replica->pool_id != in->instance->pool_id) {
        return "the replica is in the instance's former storage pool";
    }
    const struct volume *missing = followers_missing(&in->followers, &in->out->parts, replica->member);
    return missing != NULL ? arena_printf(in->arena, "the replica lacks the volume \"%s\"", missing->name) : NULL;
}

static bool replica_has_volume(const struct subject *in, const struct replica *replica, const char *volume)
{
    const struct replica_parts *parts = &in->out->parts;
    bool found = str_eq(replica->volume, volume);
    for (size_t i = 0; i < parts->count && !found; i++) {
        found = str_eq(parts->items[i].volume, volume);
    }
    return found;
}

/* A member reports each volume whose changes it has failed to merge (server/agent/storage/deltas.h). */
static int find_merge_fault(struct sql *sql, const struct subject *in, const struct replica *replica,
                            const char **fault, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql, "SELECT part FROM warnings WHERE type_code = ?1 AND node_id = ?2 AND status <> ?3", "iii",
                  (int64_t)WARNING_POOL_UNWRITABLE, (int64_t)replica->member, (int64_t)WARNING_RESOLVED);
    while (*fault == NULL && sql_next(rows)) {
        if (replica_has_volume(in, replica, sql_text(rows, 0))) {
            *fault = "the changes of the last update could not be applied";
        }
    }
    return sql_done(rows, err);
}

/* The files of an instance that has failed may be damaged, and @never keeps the replicas as they are. */
static bool is_updated_automatically(const struct subject *in)
{
    const char *schedule = settings_get(&in->instance->expanded.config, REPLICA_SCHEDULE);
    return str_empty(in->power.error) && !str_eq(key_value(&instance_keys, REPLICA_SCHEDULE, schedule), "@never");
}

static void assess_date(const struct subject *in, struct replica_status *status)
{
    const int64_t now_ns = time_unix_ns(), date_ns = replica_date_ns(status->replica);
    status->in_future = copy_is_future(date_ns, now_ns);
    status->date_ns =
        status->in_future ? now_ns - copy_age_s(date_ns, in->instance->created_ns, now_ns) * NS_PER_S : date_ns;
}

/* After check_snapshots(). */
static void assess_age(const struct subject *in, struct replica_status *status)
{
    const int64_t mark = rest_mark(&in->power);
    status->has_stop = mark != 0 && status->replica->rest_mark == mark;
    status->lacks_change = status->replica->taken_ns <= in->out->changed_ns;
    const bool lacks_rest = mark != 0 && (!status->has_stop || status->missing_snapshots > 0);
    if ((status->in_future || status->lacks_change || lacks_rest) && is_updated_automatically(in)) {
        status->needs_update = true;
    }
}

static int assess_replica(struct sql *sql, const struct subject *in, struct replica_status *status, struct error *err)
{
    const struct replica *replica = status->replica;
    const char *fault = find_data_fault(in, replica);
    bool exact = false;
    if (find_merge_fault(sql, in, replica, &fault, err) != STATUS_OK ||
        replica_is_exact(sql, replica, &exact, err) != STATUS_OK) {
        return (int)err->code;
    }
    status->needs_update = fault != NULL || replica->state == REPLICA_OUTDATED || !exact;
    assess_date(in, status);
    if (check_snapshots(sql, in, status, err) != STATUS_OK) {
        return (int)err->code;
    }
    assess_age(in, status);
    /* A failover does not resume a machine's saved state. */
    status->final = in->shutdown.stopped_ns != 0 && replica->taken_ns > in->shutdown.stopped_ns &&
                    !in->instance->stateful && !status->lacks_change;
    const bool is_at_rest = status->has_stop && !status->lacks_change && !in->instance->stateful;
    status->lossless =
        (status->final && replica->state != REPLICA_DAMAGED) || (is_at_rest && replica->state == REPLICA_GOOD);
    const struct placement_member *member = placement_member_of(&in->out->place, replica->member);
    status->faulty = fault != NULL || (member->fit.answer == FIT_NO && member->fit.cause == FIT_POOL_BROKEN);
    if (fault != NULL) {
        status->problem = arena_printf(in->arena, "%s: %s", replica->location, fault);
    } else if (member->verdict >= VERDICT_REFUSED) {
        return replicas_refusal(sql, in->instance, &in->out->place, replica->member, &status->problem, in->arena, err);
    }
    return STATUS_OK;
}

static int describe_left_behind(struct sql *sql, const struct subject *in, struct error *err)
{
    const struct instance *instance = in->instance;
    const struct device_set others =
        volumes_other_devices(&instance->expanded.devices, in->followers.volumes, in->followers.count, in->arena);
    struct volume *volumes = NULL;
    size_t count = 0;
    if (volumes_attached(sql, instance->project_id, instance->member, &others, in->arena, &volumes, &count, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (!volumes[i].remote) {
            in->out->left_behind = arena_printf(
                in->arena, "%s Volume \"%s\" is not replicated: it stays on %s, and another of that name is attached.",
                in->out->left_behind, volumes[i].name, instance->member_name);
        }
    }
    return STATUS_OK;
}

static int load_power(struct sql *sql, struct subject *in, struct error *err)
{
    bool start_is_due = false;
    if (power_read(sql, in->instance->id, in->arena, &in->power, err) != STATUS_OK ||
        content_change_load(sql, in->instance->id, &in->out->changed_ns, err) != STATUS_OK ||
        due_start_exists(sql, in->instance->id, &start_is_due, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->stopped_by_user = power_stopped_by_user(in->power.state) && !start_is_due;
    in->stays_down = !power_should_run(in->power.state) && !start_is_due;
    return STATUS_OK;
}

/* `newest` is the newest usable replica, or NULL. */
static void decide_suspension(const struct subject *in, const struct replica_status *newest)
{
    struct replica_assessment *out = in->out;
    const struct replica_status *best = newest != NULL ? newest : &out->items[0];
    if (in->shutdown.planned && (newest == NULL || !newest->final)) {
        out->suspension = FAILOVER_SUSPENDED_TEXT;
    } else if (in->stopped_by_user && !best->has_stop && !best->final) {
        out->suspension = replica_predates_evidence(best->replica) ? MAY_MISS_STOP_TEXT : MISSES_STOP_TEXT;
    } else if (in->stays_down && best->lacks_change) {
        out->suspension = MISSES_CHANGE_TEXT;
    }
    out->suspended = out->suspension != NULL;
}

static void summarize(const struct subject *in)
{
    struct replica_assessment *out = in->out;
    const struct replica_status *newest = NULL;
    for (const struct replica_status *one = out->items; one < out->items + out->count; one++) {
        if (one->problem != NULL) {
            out->problems =
                out->problems != NULL ? arena_printf(in->arena, "%s; %s", out->problems, one->problem) : one->problem;
        } else if (out->usable++ == 0) {
            newest = one;
            out->newest_usable_ns = one->date_ns;
        }
    }
    decide_suspension(in, newest);
}

/* The rows come by date, which a restored database may have set back. */
static void add_in_order(struct replica_assessment *out, const struct replica *root, struct arena *arena)
{
    out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
    size_t at = out->count++;
    for (; at > 0 && lineage_compare(root->lineage, out->items[at - 1].replica->lineage) == LINEAGE_DESCENDANT; at--) {
        out->items[at] = out->items[at - 1];
    }
    out->items[at] = (struct replica_status){.replica = root};
}

static int assess(struct sql *sql, struct subject in, const struct online_members *online,
                  const struct placement_assumptions *assumed, struct error *err)
{
    const struct instance *instance = in.instance;
    struct replica_assessment *out = in.out;
    struct arena *arena = in.arena;
    *out = (struct replica_assessment){.left_behind = ""};
    if (replicas_load(sql, &(struct replica_filter){.instance = instance->id}, arena, &out->rows, &out->row_count,
                      err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < out->row_count; i++) {
        if (out->rows[i].snapshot == 0 && out->rows[i].member != instance->member) {
            add_in_order(out, &out->rows[i], arena);
        }
    }
    if (out->count == 0) {
        return STATUS_OK;
    }
    if ((!in.salvages && followers_load(sql, instance, arena, &in.followers, err) != STATUS_OK) ||
        load_power(sql, &in, err) != STATUS_OK || describe_left_behind(sql, &in, err) != STATUS_OK ||
        replica_parts_load(sql, instance->id, arena, &out->parts, err) != STATUS_OK ||
        planned_shutdown_load(sql, instance->member, &in.shutdown, err) != STATUS_OK ||
        failover_query_load(sql, instance, &in.followers, online, assumed, &out->place, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->place.waives_faults = in.salvages; /* an administrator can repair these later */
    placement_decide(&out->place);
    for (size_t i = 0; i < out->count; i++) {
        if (assess_replica(sql, &in, &out->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    summarize(&in);
    return STATUS_OK;
}

int replicas_assess(struct sql *sql, const struct instance *instance, const struct online_members *online,
                    const struct placement_assumptions *assumed, struct arena *arena, struct replica_assessment *out,
                    struct error *err)
{
    return assess(sql, (struct subject){.instance = instance, .arena = arena, .out = out}, online, assumed, err);
}

int replicas_assess_salvage(struct sql *sql, const struct instance *instance, const struct online_members *online,
                            const struct followers *volumes, struct arena *arena, struct replica_assessment *out,
                            struct error *err)
{
    const struct subject in = {
        .instance = instance, .followers = *volumes, .salvages = true, .arena = arena, .out = out};
    return assess(sql, in, online, NULL, err);
}

const struct replica_status *replica_status_on(const struct replica_assessment *assessment, uint64_t member)
{
    for (size_t i = 0; i < assessment->count; i++) {
        if (assessment->items[i].replica->member == member) {
            return &assessment->items[i];
        }
    }
    return NULL;
}

const char *replicas_find_evacuated(const struct replica_assessment *assessment)
{
    for (size_t i = 0; i < assessment->count; i++) {
        const struct replica_status *one = &assessment->items[i];
        const struct placement_member *member = placement_member_of(&assessment->place, one->replica->member);
        if (!one->faulty && member->verdict == VERDICT_EVACUATED && member->online && !member->lost) {
            return member->name;
        }
    }
    return NULL;
}

bool replicas_are_equal(const struct replica *one, const struct replica *other)
{
    return lineage_compare(one->lineage, other->lineage) == LINEAGE_SAME && one->taken_ns == other->taken_ns;
}

const struct replica_status *replica_choose(struct replica_assessment *assessment, uint64_t member)
{
    struct placement_query *place = &assessment->place;
    const struct replica *newest = NULL;
    if (assessment->usable == 0) {
        return NULL;
    }
    placement_decide(place); /* a forecast has changed the facts */
    for (size_t i = 0; i < assessment->count && newest == NULL; i++) {
        const struct replica_status *one = &assessment->items[i];
        if (one->problem == NULL && placement_member_of(place, one->replica->member)->verdict < VERDICT_REFUSED) {
            newest = one->replica;
        }
    }
    for (size_t i = 0; i < place->count; i++) {
        const struct replica_status *one = replica_status_on(assessment, place->members[i].id);
        if (one == NULL || one->problem != NULL) {
            place->members[i].excluded = VERDICT_NO_REPLICA;
        } else if (member == 0 && (newest == NULL || !replicas_are_equal(one->replica, newest))) {
            place->members[i].excluded = VERDICT_OLD_REPLICA;
        }
    }
    place->target = member;
    placement_decide(place);
    const struct replica_status *chosen = replica_status_on(assessment, place->member);
    return chosen != NULL && chosen->problem == NULL ? chosen : NULL;
}
