/* Enforces a method's scope for restricted clients, before the handler sees the request. */
#include "rpc_private.h"

static const char default_project[] = "default";

const char *scope__project(const struct method *method, const ProtobufCMessage *request, size_t index)
{
    const char *project = codec_get_string(request, method->project_fields[index]);
    return *project != '\0' ? project : index == 0 ? default_project : NULL;
}

int scope__check(const struct rpc_call *call, const ProtobufCMessage *request, struct error *err)
{
    const struct method *method = call->method;
    const struct caller *caller = &call->caller;
    open_calls__note_request(call, request);
    bool all = method->all_projects && codec_get_int(request, "all_projects") != 0;
    if (all && *codec_get_string(request, "project") != '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Cannot specify a project when requesting all projects");
    }
    if (!caller->restricted || method->scope != RPC_SCOPE_PROJECT || all) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < method->project_field_count; i++) {
        const char *project = scope__project(method, request, i);
        if (project != NULL && roles__check_project(method, caller, project, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
