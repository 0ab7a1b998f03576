/* Serves covey.v1.Rehearsals: runs other methods' handlers in a rehearsal (server/core/base/rehearsal.h). Runs on the
 * leader, on a worker thread. */
#include "covey/v1/rehearsal.rpc.h"
#include "server/cluster/noun.h"
#include "server/core/base/rehearsal.h"
#include <stdcountof.h>

enum { CALL_TIMEOUT_MS = 60000 };

/* Only handlers that are known to have no effect outside the database while a rehearsal is active. */
static const struct {
    const char *service, *name;
} methods[] = {
    {"covey.v1.AuthGroups", "CreateAuthGroup"},
    {"covey.v1.AuthGroups", "UpdateAuthGroup"},
    {"covey.v1.BackupRecovery", "RecoverBackup"},
    {"covey.v1.Certificates", "CreateCertificate"},
    {"covey.v1.ClusterGroups", "CreateClusterGroup"},
    {"covey.v1.Identities", "ExtendIdentity"},
    {"covey.v1.Identities", "UpdateIdentityState"},
    {"covey.v1.Images", "CreateImageAlias"},
    {"covey.v1.Instances", "CreateInstance"},
    {"covey.v1.NetworkAcls", "CreateNetworkAcl"},
    {"covey.v1.NetworkAcls", "UpdateNetworkAcl"},
    {"covey.v1.NetworkForwards", "CreateNetworkForward"},
    {"covey.v1.NetworkPeers", "CreateNetworkPeer"},
    {"covey.v1.NetworkPeers", "UpdateNetworkPeer"},
    {"covey.v1.NetworkZones", "CreateNetworkZone"},
    {"covey.v1.NetworkZones", "CreateNetworkZoneRecord"},
    {"covey.v1.Networks", "CreateNetwork"},
    {"covey.v1.Networks", "UpdateNetwork"},
    {"covey.v1.Profiles", "CreateProfile"},
    {"covey.v1.Profiles", "UpdateProfile"},
    {"covey.v1.Projects", "CreateProject"},
    {"covey.v1.Projects", "UpdateProject"},
    {"covey.v1.ProviderGroups", "CreateProviderGroup"},
    {"covey.v1.ProviderGroups", "UpdateProviderGroup"},
    {"covey.v1.StorageVolumes", "CreateStorageVolume"},
};

static const struct method *find_method(const char *name)
{
    for (size_t i = 0; i < countof(methods); i++) {
        if (str_eq(methods[i].name, name)) {
            return registry_method_by_name(methods[i].service, name);
        }
    }
    return NULL;
}

/* These variants of the methods above reach hosts before their write. */
static int check_variant(const struct method *method, const json_t *request, struct error *err)
{
    const char *source = json_string_value(json_object_get(json_object_get(request, "source"), "type"));
    if (str_eq(method->name, "CreateStorageVolume") && str_empty(source)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "source.type: a rehearsal needs a volume with a source");
    }
    if (str_eq(method->name, "RecoverBackup") && !json_is_true(json_object_get(request, "dry_run"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "dry_run: the rehearsal of a recovery must set it");
    }
    return STATUS_OK;
}

struct rehearsed_call {
    const Covey__V1__RehearsalCall *call;
    Covey__V1__RehearsalResult *result;
    struct arena *arena; /* of the result */
};

static int run_handler(const struct rehearsed_call *in, const json_t *json, struct arena *arena, struct error *err)
{
    const struct method *method = find_method(in->call->method);
    const ProtobufCMessage *request = NULL;
    ProtobufCMessage *response = NULL;
    if (!json_is_object(json)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "request: it must be a JSON object");
    }
    if (check_variant(method, json, err) != STATUS_OK ||
        (request = codec_from_json(method->input, json, arena, err)) == NULL) {
        return (int)err->code;
    }
    const int status = rpc_here(method->service, method->name, request, &response, arena, CALL_TIMEOUT_MS, err);
    if (status == STATUS_OK && response != NULL && response->descriptor == &covey__v1__operation__descriptor) {
        struct buf metadata = {0};
        codec_field_to_json(response, "metadata", &metadata);
        in->result->location = arena_strdup(in->arena, ((const Covey__V1__Operation *)response)->location);
        in->result->metadata = arena_strdup(in->arena, str_prefix(metadata.data, "{") ? metadata.data : "");
        buf_free(&metadata);
    }
    return status;
}

static int run_call(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct rehearsed_call *in = ud;
    struct arena arena;
    json_t *json = json_loads(in->call->request, 0, NULL);
    arena_init(&arena);
    const int status = run_handler(in, json, &arena, err);
    arena_clear(&arena);
    json_decref(json);
    return status;
}

static int run_calls(struct rpc_call *call, const Covey__V1__RehearseRequest *request, Covey__V1__RehearseResponse *out,
                     struct error *err)
{
    struct arena *arena = rpc_arena(call);
    out->results = arena_alloc(arena, (request->n_calls + 1) * sizeof(void *));
    for (size_t i = 0; i < request->n_calls; i++) {
        struct rehearsed_call in = {request->calls[i], arena_alloc(arena, sizeof *in.result), arena};
        struct error refusal = ERROR_INIT;
        if (rpc_call_cancelled(call)) {
            return error_set(err, STATUS_CANCELLED, "The rehearsal was cancelled");
        }
        covey__v1__rehearsal_result__init(in.result);
        in.result->code = rehearsal_write(run_call, &in, in.call->discard, NULL, &refusal);
        in.result->error = arena_strdup(arena, in.result->code != STATUS_OK ? refusal.text : "");
        out->results[out->n_results++] = in.result;
    }
    return STATUS_OK;
}

static int rehearse(struct rpc_call *call, const Covey__V1__RehearseRequest *request,
                    Covey__V1__RehearseResponse **response, struct error *err, void *ud)
{
    for (size_t i = 0; i < request->n_calls; i++) {
        if (find_method(request->calls[i]->method) == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "calls[%zu].method: \"%.64s\" cannot be rehearsed", i,
                             request->calls[i]->method);
        }
    }
    Covey__V1__RehearseResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__rehearse_response__init(out);
    int status = rehearsal_begin(err);
    if (status == STATUS_OK) {
        status = run_calls(call, request, out, err);
        rehearsal_end();
    }
    *response = out;
    return status;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_Rehearsals, Rehearse, rehearse)};
    rpc_bind("covey.v1.Rehearsals", bindings, countof(bindings), NULL);
}

const struct noun rehearsals_noun = {.bind = bind_methods};
