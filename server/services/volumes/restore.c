/* Restores the content of a custom volume from a snapshot, within the request. Its settings do not change,
 * except for a size that the content exceeds. */
#include "admission.h"
#include "content_change.h"
#include "guard.h"
#include "proto/rpc/response_warnings.h"
#include "server/cluster/agents.h"
#include "snapshots.h"
#include "volumes.h"

#define STEP "restored"

/* ---- the size ---- */

struct raising {
    const struct snapshot_target *target;
    const char *size; /* the snapshot's; NULL: no limit */
    int64_t bytes;
};

static int read_former_size(struct sql *sql, void *ud, struct error *err)
{
    struct raising *in = ud;
    const struct volume_snapshot_filter filter = {
        .id = in->target->row.id, .volume = in->target->object.id, .operation = ""};
    struct volume_snapshot *snapshot = NULL;
    size_t count = 0;
    if (volume_snapshots_load(sql, &filter, in->target->arena, &snapshot, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->size = count > 0 ? settings_get(&snapshot->config, "size") : NULL;
    in->bytes = count > 0 ? volume_size(&snapshot->config) : in->target->volume->size;
    return STATUS_OK;
}

static int write_size(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct raising *in = ud;
    struct arena *arena = in->target->arena;
    struct volume *now = NULL;
    if (volume_load(sql, in->target->object.id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume next = *now;
    next.config = (struct settings){};
    settings_overlay(&next.config, &now->config, arena);
    settings_set(&next.config, "size", in->size, arena);
    if (volume_admit(sql, &(struct volume_admission){.next = &next, .current = now}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_store_config(sql, next.id, &next.config, err);
}

static int raise_size(const struct snapshot_target *target, struct error *err)
{
    struct raising in = {target};
    Covey__Internal__V1__VolumeSpec spec = *target->volume;
    Covey__Internal__V1__VolumeUsage *usage = NULL;
    const uint64_t member = target->object.member;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_former_size, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.bytes != 0 && in.bytes <= spec.size) {
        return STATUS_OK;
    }
    if (agent_get_volume_usage(to_agent_as_leader(member, target->arena, 0), &spec, &usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (usage->used < spec.size) {
        return STATUS_OK;
    }
    spec.size = in.bytes;
    if (daemon_write(the_daemon, NULL, write_size, &in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return agent_resize_volume(to_agent_as_leader(member, target->arena, 0), &spec, NULL, err);
}

const char *volume_restore_fit_size(const struct snapshot_target *target)
{
    struct error why = ERROR_INIT;
    if (target->volume->block || target->volume->size == 0 || raise_size(target, &why) == STATUS_OK) {
        return NULL;
    }
    return arena_printf(target->arena,
                        "Storage volume \"%s\" is restored, but may be full until you raise its size, because it could "
                        "not get the snapshot's: %s.",
                        target->object.name, why.text);
}

/* ---- the request ---- */

struct volume_restoration {
    struct snapshot_request request;
    struct snapshot_target target;
    const struct caller *requestor;
};

static int read_target(struct sql *sql, void *ud, struct error *err)
{
    struct volume_restoration *in = ud;
    if (snapshot_target_find(&volume_snapshot_owner, sql, &in->request, &in->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_guard_content(sql, in->target.object.record, LOSS_ROLLBACK, in->request.project, err);
}

/* A write with the step's key runs only if no earlier attempt of the request has completed the step. This one fails, so
 * it detects such an attempt without using up the key. */
static int write_nothing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "The volume has not been restored yet");
}

static int write_restored(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct volume_restoration *in = ud;
    if (content_change_mark_volume(sql, in->target.object.id, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume_lifecycle(in->requestor, "storage-volume-restored", in->target.object.record, NULL,
                     snapshot_event_context("snapshot", in->request.name, in->target.arena));
    return STATUS_OK;
}

static int restore_held(struct rpc_call *call, struct volume_restoration *in, struct error *err)
{
    /* Read again: the job before may have changed the volume. */
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_target, in, NULL, err) != STATUS_OK ||
        snapshot_restore_content(&volume_snapshot_owner, &in->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *problem = volume_restore_fit_size(&in->target);
    if (problem != NULL) {
        rpc_warn(call, "%s", problem);
    }
    return daemon_write_call(call, STEP, write_restored, in, NULL, NULL, err);
}

int volume_restore(struct rpc_call *call, const struct volume_filter *filter, const char *snapshot,
                   const struct error *refusal, struct error *err)
{
    struct volume_restoration in = {.request = {.project = filter->project,
                                                .object = filter->name,
                                                .pool = filter->pool,
                                                .member = filter->member,
                                                .name = snapshot},
                                    .target.arena = rpc_arena(call),
                                    .requestor = rpc_caller(call)};
    struct error earlier = ERROR_INIT;
    if (daemon_write_call(call, STEP, write_nothing, NULL, NULL, NULL, &earlier) != STATUS_NOT_FOUND) {
        *err = earlier;
        return (int)err->code;
    }
    if (refusal->code != STATUS_OK) {
        *err = *refusal;
        return (int)err->code;
    }
    AUTO(job_end) struct job *job = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_target, &in, NULL, err) != STATUS_OK ||
        volume_hold(in.target.object.record, JOB_VOLUME_RESTORE, 0, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = restore_held(call, &in, err);
    crash_point("volume:restored");
    return status;
}
