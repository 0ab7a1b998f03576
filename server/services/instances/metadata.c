/* What an instance's image says about it, and its templates: files on the instance's member. The leader finds the instance
 * and asks that member. */
#include "instance.h"
#include "server/core/base/project.h"
#include "server/cluster/members.h"

static int find(struct rpc_call *call, const char *project, const char *name, struct instance **instance,
                Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    project = project_or_default(project);
    int status = instance_find(project, name, rpc_arena(call), instance, spec, err);
    if (status == STATUS_OK && (*instance)->phase != PHASE_CREATED) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Instance is being created or deleted");
    }
    return status == STATUS_OK ? instance_reachable(*instance, err) : status;
}

/* After a change: a move takes along what was there when it began. */
static int check_stays(struct rpc_call *call, const struct instance *instance, struct error *err)
{
    struct instance *now = NULL;
    const bool moves = busy_with(BUSY_INSTANCE, instance->id, "migrate"); /* first: it may end meanwhile */
    if (instance_find(instance->project, instance->name, rpc_arena(call), &now, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return !moves && now->member == instance->member && str_eq(now->volume, instance->volume)
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "The instance is being moved: try again when that has ended");
}

static int ask(struct rpc_call *call, const struct instance *instance, const char *method,
               const ProtobufCMessage *request, ProtobufCMessage **answer, struct error *err)
{
    return agent_call(the_daemon, instance->member, method, request, answer, rpc_arena(call), 0, err);
}

int get_instance_metadata(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                          struct error *err, void *ud)
{
    const Covey__V1__GetInstanceMetadataRequest *request = (const Covey__V1__GetInstanceMetadataRequest *)message;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int status = find(call, request->project, request->name, &instance, &spec, err);
    if (status == STATUS_OK) {
        status = ask(call, instance, "GetMetadata", &spec->base, response, err);
    }
    if (status == STATUS_OK) {
        instance_event("instance-metadata-retrieved", instance, rpc_caller(call), NULL);
    }
    return status;
}

int update_instance_metadata(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__UpdateInstanceMetadataRequest *request = (const Covey__V1__UpdateInstanceMetadataRequest *)message;
    struct instance *instance = NULL;
    Covey__Internal__V1__UpdateMetadataRequest change = COVEY__INTERNAL__V1__UPDATE_METADATA_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    int status = find(call, request->project, request->name, &instance, &change.spec, err);
    change.change = (Covey__V1__UpdateInstanceMetadataRequest *)request;
    if (status == STATUS_OK) {
        status = ask(call, instance, "UpdateMetadata", &change.base, &answer, err);
    }
    status = status == STATUS_OK ? check_stays(call, instance, err) : status;
    if (status == STATUS_OK) {
        instance_event("instance-metadata-updated", instance, rpc_caller(call), NULL);
    }
    return status;
}

int list_instance_templates(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                            struct error *err, void *ud)
{
    const Covey__V1__ListInstanceTemplatesRequest *request = (const Covey__V1__ListInstanceTemplatesRequest *)message;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int status = find(call, request->project, request->name, &instance, &spec, err);
    return status == STATUS_OK ? ask(call, instance, "ListTemplates", &spec->base, response, err) : status;
}

/* One file: the agent does `method` on it. */
static int ask_template(struct rpc_call *call, const Covey__V1__InstanceTemplateRequest *request, const char *method,
                        const char *event, ProtobufCMessage **answer, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__TemplateRequest file = COVEY__INTERNAL__V1__TEMPLATE_REQUEST__INIT;
    if (str_empty(request->path)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "missing path argument");
    }
    int status = find(call, request->project, request->name, &instance, &file.spec, err);
    file.name = request->path;
    file.data = request->data;
    if (status == STATUS_OK) {
        status = ask(call, instance, method, &file.base, answer, err);
    }
    if (status == STATUS_OK && !str_eq(method, "ReadTemplate")) {
        status = check_stays(call, instance, err);
    }
    if (status == STATUS_OK) {
        struct buf context = {0};
        buf_puts(&context, "{\"path\":");
        buf_json_string(&context, request->path);
        buf_puts(&context, "}");
        instance_event(event, instance, rpc_caller(call), context.data);
        buf_free(&context);
    }
    return status;
}

int get_instance_template(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                          struct error *err, void *ud)
{
    const Covey__V1__InstanceTemplateRequest *request = (const Covey__V1__InstanceTemplateRequest *)message;
    ProtobufCMessage *answer = NULL;
    int status = ask_template(call, request, "ReadTemplate", "instance-metadata-template-retrieved", &answer, err);
    if (status != STATUS_OK || !answer) {
        return status;
    }
    Covey__V1__ExportImageResponse part = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile file = COVEY__V1__EXPORT_FILE__INIT, *files = &file;
    part.data = ((const Covey__Internal__V1__TemplateResponse *)answer)->data;
    part.files = &files;
    part.n_files = 1;
    file.name = request->path;
    file.size = (int64_t)part.data.len;
    return rpc_send(call, &part.base, err);
}

int write_instance_template(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                            struct error *err, void *ud)
{
    const Covey__V1__InstanceTemplateRequest *request = (const Covey__V1__InstanceTemplateRequest *)message;
    ProtobufCMessage *answer = NULL;
    return ask_template(call, request, "WriteTemplate", "instance-metadata-template-created", &answer, err);
}

int delete_instance_template(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__InstanceTemplateRequest *request = (const Covey__V1__InstanceTemplateRequest *)message;
    ProtobufCMessage *answer = NULL;
    return ask_template(call, request, "DeleteTemplate", "instance-metadata-template-deleted", &answer, err);
}
