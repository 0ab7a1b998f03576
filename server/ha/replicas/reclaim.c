/* An instance whose automatic failover has never started takes its newer data back when its host returns. The
 * reconciler does that at the return, and the member's restore if it comes first. See docs/design/failover.md. */
#include "failover.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "reclaim_switch.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/core/scheduler/reconcile.h"
#include "server/ha/evacuation/homecoming.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/unused_failover.h"

enum { CHECK_MS = 30 * 1000 }; /* for a host to find one volume; its pool may have to be mounted first */

struct reclaim {
    struct arena *arena;
    int64_t id;
    const struct job *job; /* the caller's, which has the instance */
    const struct caller *requestor;

    struct unused_failover record; /* read_reclaim() sets the rest */
    struct reclaim_pair pair;
    Covey__Internal__V1__InstanceSpec *spec;
    Covey__Internal__V1__VolumeSpec **newer; /* the root and the volumes on the returned host */
    const char *obstacle;                    /* why the instance keeps the replica's data, or NULL */

    const char *damage; /* what the returned host has lost, or NULL */
    bool done;
};

/* ---- the decision ---- */

static int load_volume(struct sql *sql, struct reclaim *in, int64_t id, struct followers *list, struct error *err)
{
    struct volume *volume = NULL;
    struct error why = ERROR_INIT;
    const int status = volume_load(sql, id, in->arena, &volume, &why);
    if (status == STATUS_NOT_FOUND) {
        in->obstacle = "a volume was deleted";
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    list->volumes = arena_grow(in->arena, list->volumes, list->count, sizeof *volume);
    list->volumes[list->count++] = *volume;
    return STATUS_OK;
}

static int check_volume(struct sql *sql, struct reclaim *in, const struct volume *own, const struct volume *lost,
                        struct error *err)
{
    const struct reclaim_pair *pair = &in->pair;
    bool is_lost = false;
    const char *own_taken = NULL, *lost_taken = NULL;
    if (volume_attached_only_by(sql, lost, pair->lost->id, in->arena, &is_lost, err) != STATUS_OK ||
        volumes_taken(sql, own, 1, lost->member, &own_taken, err) != STATUS_OK ||
        volumes_taken(sql, lost, 1, own->member, &lost_taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_lost) {
        in->obstacle = "another instance attaches the newer copy of a volume";
    } else if (own->member != pair->instance->member || lost->member != pair->lost->member ||
               own->pool_id != lost->pool_id || own->project_id != lost->project_id) {
        in->obstacle = "a volume was moved";
    } else if (own_taken != NULL || lost_taken != NULL) {
        in->obstacle = "the name of a volume is taken";
    }
    return STATUS_OK;
}

static int check_volumes(struct sql *sql, struct reclaim *in, struct error *err)
{
    struct reclaim_pair *pair = &in->pair;
    for (size_t i = 0; i < in->record.volume_count && in->obstacle == NULL; i++) {
        if (load_volume(sql, in, in->record.volumes[i].id, &pair->volumes, err) != STATUS_OK ||
            load_volume(sql, in, in->record.volumes[i].lost, &pair->lost_volumes, err) != STATUS_OK ||
            (in->obstacle == NULL &&
             (check_volume(sql, in, &pair->volumes.volumes[i], &pair->lost_volumes.volumes[i], err) != STATUS_OK ||
              volume_spec(sql, &pair->lost_volumes.volumes[i], in->arena, &in->newer[1 + i], err) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    struct device_set others;
    const char *lacking = NULL;
    if (followers_devices_on(sql, pair->instance, &pair->volumes, in->record.member, in->arena, &others, err) !=
            STATUS_OK ||
        volumes_lacking(sql, pair->instance->project_id, in->record.member, &others, in->arena, &lacking, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (in->obstacle == NULL && lacking != NULL) {
        in->obstacle = "the instance attaches a volume that its host does not have";
    }
    return STATUS_OK;
}

static const char *find_obstacle(const struct reclaim *in)
{
    const struct instance *instance = in->pair.instance, *lost = in->pair.lost;
    if (in->record.is_starting) {
        return "the outcome of a start is not known";
    }
    if (instance->phase != PHASE_CREATED || lost->phase != PHASE_CREATED) {
        return "one of the copies is being deleted";
    }
    if (lost->member != in->record.member || lost->pool_id != instance->pool_id ||
        lost->project_id != instance->project_id || lost->member == instance->member) {
        return "one of the copies was moved";
    }
    return settings_get(&lost->own.config, QUOTA_LEFT) == NULL ? "the newer copy has become an instance of its own"
                                                               : NULL;
}

/* A failover that is still running may yet start the instance, and would take it away again. */
static int check_failover_ended(struct sql *sql, const struct reclaim *in, struct error *err)
{
    int64_t running = 0;
    if (sql_get_int(sql, &running, err,
                    "SELECT count(*) FROM operations WHERE status < ?1 AND type = ?2 AND node_id = ?3", "iii",
                    (int64_t)OP_SUCCESS, (int64_t)KIND_TAKEOVER, (int64_t)in->record.member) != STATUS_OK) {
        return (int)err->code;
    }
    return running == 0 ? STATUS_OK
                        : error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "Its failover is still running");
}

static int read_reclaim(struct sql *sql, void *ud, struct error *err)
{
    struct reclaim *in = ud;
    Covey__Internal__V1__InstanceSpec *lost_spec = NULL;
    in->pair = (struct reclaim_pair){0};
    in->obstacle = NULL;
    const int status = unused_failover_load(sql, in->id, in->arena, &in->record, err);
    if (status != STATUS_OK || !in->record.may_return) {
        return status;
    }
    if (check_failover_ended(sql, in, err) != STATUS_OK ||
        instance_load_id(sql, in->id, in->arena, &in->pair.instance, err) != STATUS_OK ||
        instance_load_id(sql, in->record.lost, in->arena, &in->pair.lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->obstacle = in->damage != NULL ? in->damage : find_obstacle(in);
    if (in->obstacle != NULL) {
        return STATUS_OK;
    }
    if (instance_agent_spec(sql, in->pair.instance, in->arena, &in->spec, err) != STATUS_OK ||
        instance_agent_spec(sql, in->pair.lost, in->arena, &lost_spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->newer =
        (Covey__Internal__V1__VolumeSpec **)arena_alloc(in->arena, (1 + in->record.volume_count) * sizeof(void *));
    in->newer[0] = root_volume(lost_spec, in->arena);
    return check_volumes(sql, in, err);
}

/* ---- the work ---- */

static int claim_copies(const struct reclaim *in, struct job **job, struct error *err)
{
    struct job_request request = {.wait = JOB_WAIT_USER, .is_nested = true, .within = in->job};
    job_request_add(&request, (struct job_claim){.kind = JOB_MIGRATE, .id = in->record.lost}, in->arena);
    for (size_t i = 0; i < in->record.volume_count; i++) {
        const struct unused_volume *volume = &in->record.volumes[i];
        job_request_add(&request, (struct job_claim){.kind = JOB_VOLUME_MOVE, .id = volume->id}, in->arena);
        job_request_add(&request, (struct job_claim){.kind = JOB_VOLUME_MOVE, .id = volume->lost}, in->arena);
    }
    return job_begin(&request, job, err);
}

/* The failure of the host may have been that of its disk. Fails if the host cannot tell yet. */
static int check_newer_data(struct reclaim *in, struct error *err)
{
    for (size_t i = 0; i <= in->record.volume_count && in->damage == NULL; i++) {
        struct error why = ERROR_INIT;
        const int status =
            replica_agent_merge_volume(to_agent(in->record.member, in->arena, CHECK_MS), in->newer[i], NULL, &why);
        if (status == STATUS_NOT_FOUND || status == STATUS_DATA_LOSS) {
            in->damage = arena_strdup(in->arena, why.text);
        } else if (status != STATUS_OK) {
            *err = why;
            return error_prefix(err, "Failed to find the newer data on %s", in->pair.lost->member_name);
        }
    }
    return STATUS_OK;
}

static int write_reclaim(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct reclaim *in = ud;
    in->done = false;
    const int status = read_reclaim(sql, in, err);
    if (status != STATUS_OK || !in->record.may_return) {
        return status;
    }
    if (unused_failover_delete(sql, in->id, err) != STATUS_OK ||
        (in->obstacle == NULL && (replicas_rewind(sql, in->id, in->record.lineage, err) != STATUS_OK ||
                                  reclaim_switch(sql, &in->pair, in->arena, err) != STATUS_OK))) {
        return (int)err->code;
    }
    in->done = in->obstacle == NULL;
    if (in->done) {
        return STATUS_OK;
    }
    /* The warning no longer promises the return. */
    return failover_warning_follow(sql, in->id, (struct failover_origin){.member = in->record.member}, in->arena, err);
}

static void announce_instance(const struct reclaim *in, const struct instance *before, const struct followers *volumes)
{
    struct instance *now = NULL;
    instance_names_follow(before->id);
    instance_nics_publish(before->id);
    if (instance_find(before->project, before->name, in->arena, &now, NULL, ERROR_IGNORED) == STATUS_OK) {
        instance_event("instance-updated", now, in->requestor, NULL);
    }
    change_volumes_finish(&(struct changed_volumes){.followers = *volumes}, in->requestor, in->arena);
}

static void announce(const struct reclaim *in)
{
    const struct instance *instance = in->pair.instance, *lost = in->pair.lost;
    if (in->done) {
        log_warn("replicas.reclaimed", "instance=%s project=%s member=%s older_copy=%s", instance->name,
                 instance->project, lost->member_name, lost->name);
        announce_instance(in, instance, &in->pair.volumes);
        announce_instance(in, lost, &in->pair.lost_volumes);
    } else if (in->obstacle != NULL) {
        log_warn("replicas.not_reclaimed", "instance=%s project=%s why=\"%s\"", instance->name, instance->project,
                 in->obstacle);
    }
}

/* A member that is away cannot have started the instance, because every start passes the record. */
static int release_instance(const struct reclaim *in, struct error *err)
{
    const struct instance *instance = in->pair.instance;
    return member_connected(instance->member) ? failover_release(instance, in->spec, in->arena, err) : STATUS_OK;
}

/* After read_reclaim(), once the member is back. */
static int reclaim(struct reclaim *in, struct error *err)
{
    AUTO(job_end) struct job *copies = NULL;
    if (in->obstacle == NULL && (claim_copies(in, &copies, err) != STATUS_OK ||
                                 check_newer_data(in, err) != STATUS_OK || release_instance(in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    in->damage = in->damage != NULL ? in->damage : in->obstacle; /* the write must not switch without the checks */
    crash_point("reclaim:checked");
    if (daemon_write(the_daemon, NULL, write_reclaim, in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("reclaim:switched");
    announce(in);
    return STATUS_OK;
}

/* ---- its callers ---- */

static int reclaim_in_restore(struct held *held, struct error *err)
{
    struct reclaim in = {.arena = &held->arena, .id = held->id, .job = held->job, .requestor = op_requestor(held->op)};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_reclaim, &in, NULL, err);
    if (status != STATUS_OK || !in.record.may_return || !member_connected(in.record.member)) {
        return status;
    }
    return reclaim(&in, err) == STATUS_OK ? held_load(held, err) : (int)err->code;
}

static int find_returned(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    return reconcile_list_add_rows(
        owed,
        sql_query(sql,
                  "SELECT u.instance_id, u.node_id FROM unused_failovers u JOIN nodes n ON n.id = u.node_id"
                  " WHERE u.may_return AND n.online",
                  ""),
        err);
}

static int run_reclaim(struct pass *pass, struct error *err)
{
    struct reclaim in = {.arena = pass->arena, .id = pass->item.id, .job = pass->job};
    if (!attach_member_ready(pass->item.member)) {
        pass->outcome = PASS_AWAITS_MEMBER;
        return STATUS_OK;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_reclaim, &in, NULL, err);
    if (status == STATUS_OK && in.record.may_return && in.record.member == pass->item.member) {
        pass->project = in.pair.instance->project;
        pass->name = in.pair.instance->name;
        status = reclaim(&in, err);
    }
    if (status != STATUS_OK && err->cause == CAUSE_BUSY) {
        *err = (struct error)ERROR_INIT;
        pass->outcome = PASS_BUSY;
        return STATUS_OK;
    }
    return status;
}

void reclaim_register(void)
{
    static const struct reconcile_step step = {.name = "reclaim",
                                               .job = JOB_MIGRATE,
                                               .member_limit = INSTANCE_BULK_PARALLEL,
                                               .find = find_returned,
                                               .run = run_reclaim};
    reconcile_add(&step);
    homecoming_reclaims_with(reclaim_in_restore);
}
