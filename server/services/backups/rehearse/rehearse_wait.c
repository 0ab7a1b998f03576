/* How a rehearsal calls the API and waits, and what ends a wait early. */
#include "rehearse_run.h"

#include "covey/v1/storage.pb-c.h"

#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include <string.h>

enum {
    SPACE_CHECK_MS = 2000,
    RESERVE_PERCENT = 5, /* of a pool stay free for its real instances, but at most the next number */
    RESERVE_GIB_MAX = 5,
    BYTES_PER_MIB = 1 << 20,
};

static bool still_leads(void)
{
    return background_pause(0) && daemon_leads(the_daemon);
}

int rehearse__check_leader(struct error *err)
{
    return still_leads() ? STATUS_OK : error_not_leader(err, 0);
}

int rehearse__call(const char *service, const char *method, const ProtobufCMessage *request, void *response,
                   struct arena *arena, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = INSTANCE_CREATE_MS, .wanted = still_leads};
    ProtobufCMessage *answer = NULL;
    const int status = call_own_dispatcher(&options, service, method, request, &answer, arena, err);
    if (response != NULL) {
        memcpy(response, &answer, sizeof(void *));
    }
    return status;
}

/* ---- members and pools ---- */

static char *member_name(uint64_t id, struct arena *arena)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    char *name = arena_strdup(arena, member != NULL && daemon_clustered(the_daemon) ? member->name : "");
    view_unref(view);
    return name;
}

bool rehearse__member_serves(uint64_t id)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    const bool in_service = member != NULL && member->state == MEMBER_CREATED;
    view_unref(view);
    return in_service && member_online(the_daemon, id);
}

static int compare_space(const char *pool, const Covey__V1__StoragePoolResources *resources, uint64_t bytes,
                         struct error *err)
{
    const uint64_t total = resources->space->total, taken = resources->space->used;
    const uint64_t available = total > taken ? total - taken : 0;
    const uint64_t share = total / 100 * RESERVE_PERCENT, most = (uint64_t)RESERVE_GIB_MAX << 30;
    const uint64_t reserve = share < most ? share : most;
    if (available >= reserve && available - reserve >= bytes) {
        return STATUS_OK;
    }
    if (bytes == 0) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Storage pool \"%s\" has less than %llu MiB free", pool,
                         (unsigned long long)(reserve / BYTES_PER_MIB));
    }
    return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                     "Storage pool \"%s\" has %llu MiB free, but the copy needs %llu MiB and %llu MiB must stay free",
                     pool, (unsigned long long)(available / BYTES_PER_MIB),
                     (unsigned long long)(bytes / BYTES_PER_MIB) + 1, (unsigned long long)(reserve / BYTES_PER_MIB));
}

int rehearse__check_space(const char *pool, uint64_t member, int64_t bytes, struct error *err)
{
    struct arena arena;
    Covey__V1__GetStoragePoolResourcesRequest request = COVEY__V1__GET_STORAGE_POOL_RESOURCES_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    arena_init(&arena);
    request.name = (char *)pool;
    request.target = member_name(member, &arena);
    int status =
        ask_cluster(NULL, "covey.v1.StoragePools", "GetStoragePoolResources", &request.base, &answer, &arena, err);
    const Covey__V1__StoragePoolResources *resources = (const Covey__V1__StoragePoolResources *)answer;
    if (status == STATUS_OK) {
        status = resources->space != NULL
                     ? compare_space(pool, resources, (uint64_t)bytes, err)
                     : error_set(err, STATUS_UNAVAILABLE, "Storage pool \"%s\" does not report its space", pool);
    }
    arena_clear(&arena);
    return status;
}

/* The size of a backup is only an estimate, and other instances write meanwhile. */
static int watch_space(struct rehearsal_run *run, struct error *err)
{
    if (time_mono_ms() - run->space_checked_ms < SPACE_CHECK_MS) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < run->pool_count; i++) {
        struct error found = ERROR_INIT;
        if (rehearse__check_space(run->pools[i], run->member, 0, &found) == STATUS_RESOURCE_EXHAUSTED) {
            *err = found;
            return (int)err->code;
        }
    }
    run->space_checked_ms = time_mono_ms();
    return STATUS_OK;
}

/* ---- waiting ---- */

int rehearse__pause(struct rehearsal_run *run, int64_t ms, struct error *err)
{
    if (!background_pause(ms) || !still_leads()) {
        return error_not_leader(err, 0);
    }
    if (op_cancelled(run->op)) {
        return error_set(err, STATUS_CANCELLED, "The rehearsal was cancelled");
    }
    if (run->member != 0 && !rehearse__member_serves(run->member)) {
        return error_set(err, STATUS_UNAVAILABLE, "The member of the rehearsal is offline or evacuated");
    }
    return watch_space(run, err);
}

int rehearse__await(struct rehearsal_run *run, Covey__V1__Operation **operation, int64_t until_ms, struct error *err)
{
    Covey__V1__WaitOperationRequest request = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
    struct arena arena;
    int status = STATUS_OK;
    request.id = (*operation)->id;
    request.timeout = "1";
    arena_init(&arena);
    while (status == STATUS_OK && (*operation)->status_code < OP_SUCCESS) {
        Covey__V1__Operation *now = NULL;
        status = rehearse__call("covey.v1.Operations", "WaitOperation", &request.base, &now, &arena, err);
        if (status == STATUS_OK && now->status_code >= OP_SUCCESS) {
            *operation = (Covey__V1__Operation *)codec_copy(&now->base, op_arena(run->op));
        } else if (status == STATUS_OK) {
            status = time_mono_ms() < until_ms ? rehearse__pause(run, 0, err)
                                               : error_set(err, STATUS_DEADLINE_EXCEEDED, "It has not ended in time");
        }
        arena_clear(&arena);
    }
    return status;
}

json_t *rehearse__metadata(const Covey__V1__Operation *operation)
{
    struct buf text = {0};
    codec_field_to_json(&operation->base, "metadata", &text);
    json_t *metadata = json_loadb(text.data, text.len, 0, NULL);
    buf_free(&text);
    return metadata;
}

int rehearse__outcome(const Covey__V1__Operation *operation, struct error *err)
{
    if (operation->status_code == OP_SUCCESS) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "%s",
                     !str_empty(operation->err) ? operation->err : "The operation was cancelled");
}
