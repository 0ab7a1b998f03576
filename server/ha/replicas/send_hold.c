/* See send_hold.h. */
#include "send_hold.h"

#include "send_volumes.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

static const SnapshotRequest *part_at(const SnapshotRequest *request, size_t index)
{
    return index == 0 ? request : request->others[index - 1];
}

static bool may_copy(const SnapshotRequest *request)
{
    for (size_t i = 0; i <= request->n_others; i++) {
        if (!replica_keeps_base(part_at(request, i)->volume->pool)) {
            return true;
        }
    }
    return false;
}

int source_hold_begin(struct source_hold *hold, uint64_t member, const SnapshotRequest *request, struct arena *arena,
                      Covey__Internal__V1__SnapshotVolumeResponse **response, struct error *err)
{
    *hold = (struct source_hold){.member = member, .request = request};
    if (!may_copy(request)) {
        return STATUS_OK;
    }
    struct rpc_channel *channel = member_channel(the_daemon, member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    hold->call = rpc_open(channel, "covey.internal.v1.ReplicaAgent", "HoldVolumes", &request->base,
                          &(struct rpc_options){.timeout_ms = TRANSFER_MS}, err);
    rpc_channel_unref(channel);
    if (hold->call == NULL) {
        return (int)err->code;
    }
    ProtobufCMessage *begun = NULL;
    struct error why = ERROR_INIT;
    int status = rpc_recv(hold->call, &begun, arena, &why);
    if (status == STATUS_OK) {
        *response = (Covey__Internal__V1__SnapshotVolumeResponse *)begun;
        return STATUS_OK;
    }
    if (status == STATUS_OUT_OF_RANGE) {
        why = (struct error)ERROR_INIT;
        status = rpc_status(hold->call, &why);
    }
    source_hold_end(hold);
    if (status == STATUS_OK) { /* the copies fit */
        return STATUS_OK;
    }
    *err = why;
    return status;
}

int source_hold_check(const struct source_hold *hold, struct arena *arena, struct error *err)
{
    for (size_t i = 0; hold->call != NULL && i <= hold->request->n_others; i++) {
        Covey__Internal__V1__VolumeUsage *usage = NULL;
        const int status = agent_get_volume_usage(to_agent_as_leader(hold->member, arena, 0),
                                                  part_at(hold->request, i)->snapshot, &usage, err);
        if (status == STATUS_NOT_FOUND) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                             "The pool has no space for a copy of the instance, which could not stay frozen until the "
                             "end of the update");
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

void source_hold_end(struct source_hold *hold)
{
    if (hold->call != NULL) {
        rpc_cancel(hold->call);
        rpc_call_unref(hold->call);
        hold->call = NULL;
    }
}
