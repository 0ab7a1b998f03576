/* Restores the content of a custom volume from a snapshot, within the request. Its settings do not change. */
#include "content_change.h"
#include "guard.h"
#include "snapshots.h"
#include "volumes.h"

#define STEP "restored"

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
