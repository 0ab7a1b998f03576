/* Back to a snapshot: the volume's content becomes what it was; its settings stay. */
#include "volumes.h"

#include "server/cluster/members.h"

struct restoring {
    struct arena *arena;
    struct volume_filter filter;
    const char *name;
    struct volume *volume;
    struct volume_snapshot *snapshot;
    Covey__Internal__V1__VolumeSpec *spec;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    if (volume_find(sql, &in->filter, in->arena, &in->volume, err) != STATUS_OK ||
        volume_snapshot_load(sql, in->volume->id, in->name, in->arena, &in->snapshot, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

/* With the volume held: who had it may have changed it. */
static int put_back(struct restoring *in, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__RestoreVolumeRequest request = COVEY__INTERNAL__V1__RESTORE_VOLUME_REQUEST__INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, look, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.volume = in->spec;
    request.snapshot = volume_snapshot_spec(in->snapshot, in->spec, in->arena);
    return agent_call_leading(the_daemon, in->volume->member, "RestoreVolume", &request.base, &answer, in->arena,
                              VOLUME_COPY_MS, err);
}

/* Only the key of this write counts: it is asked before the restoration, when it fails unless an earlier try of the request has come to its end, and written
 * after it. */
static int refuse(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "Nothing was restored yet");
}

struct telling {
    const struct caller *requestor;
    const struct restoring *in;
};

static int tell(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct telling *telling = ud;
    struct buf context = {0};
    buf_puts(&context, "{\"snapshot\":");
    buf_json_string(&context, telling->in->name);
    buf_puts(&context, "}");
    volume_lifecycle(telling->requestor, "storage-volume-restored", telling->in->volume, NULL, context.data);
    buf_free(&context);
    return STATUS_OK;
}

#define STEP "restored"

int volume_restore(struct rpc_call *call, const struct volume_filter *filter, const char *snapshot,
                   const struct error *refusal, struct error *err)
{
    struct restoring in = {.arena = rpc_arena(call), .filter = *filter, .name = snapshot};
    struct telling telling = {rpc_caller(call), &in};
    struct error asked = ERROR_INIT;
    int status = daemon_write_call(call, STEP, refuse, NULL, NULL, NULL, &asked);
    if (status != STATUS_NOT_FOUND) {
        *err = asked;
        return status;
    }
    if (refusal->code != STATUS_OK) {
        *err = *refusal;
        return (int)err->code;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, look, &in, NULL, err) != STATUS_OK ||
        volume_hold(in.volume, "restore", err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume held = *in.volume;
    status = put_back(&in, err);
    status = status == STATUS_OK ? daemon_write_call(call, STEP, tell, &telling, NULL, NULL, err) : status;
    crash_point("volume:restored");
    volume_release(&held);
    return status;
}
