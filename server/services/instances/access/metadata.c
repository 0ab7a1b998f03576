/* The image metadata and the templates of an instance. They are files on its member, which the leader calls. */
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/instance.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/unused_failover.h"

static int find_reachable(struct rpc_call *call, const char *project, const char *name, struct instance **instance,
                          Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    if (instance_find(project_or_default(project), name, rpc_arena(call), instance, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((*instance)->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                             "Instance is being created or deleted");
    }
    return instance_reachable(*instance, err);
}

static int refuse_moving(struct error *err)
{
    return error_because(err, CAUSE_IN_PROGRESS, STATUS_UNAVAILABLE,
                         "The instance is being moved: try again when the move has finished");
}

/* Keeps moves away during a change, because a move copies only what existed when it began. */
static int begin_change(const struct instance *instance, struct job **job, struct error *err)
{
    *job = job_try(JOB_VISIT, instance->id);
    return *job != NULL ? STATUS_OK : refuse_moving(err);
}

/* Records the change for the replicas. The root may have been replaced, or moved just before the job began. */
static int confirm_change(struct rpc_call *call, const struct instance *instance, struct error *err)
{
    struct instance *now = NULL;
    if (instance_find(instance->project, instance->name, rpc_arena(call), &now, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->member != instance->member || !str_eq(now->volume, instance->volume)) {
        return refuse_moving(err);
    }
    return power_should_run(now->power.state) ? unused_failover_note_change(now->id, err)
                                              : content_change_record_instance(now->id, err);
}

int get_instance_metadata(struct rpc_call *call, const Covey__V1__GetInstanceMetadataRequest *request,
                          Covey__V1__GetInstanceMetadataResponse **response, struct error *err, void *ud)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    Covey__V1__GetInstanceMetadataResponse *answer = NULL;
    if (find_reachable(call, request->project, request->name, &instance, &spec, err) != STATUS_OK ||
        agent_get_metadata(to_agent(instance->member, rpc_arena(call), 0), spec, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = answer;
    instance_event("instance-metadata-retrieved", instance, rpc_caller(call), NULL);
    return STATUS_OK;
}

int update_instance_metadata(struct rpc_call *call, const Covey__V1__UpdateInstanceMetadataRequest *request,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__UpdateMetadataRequest change = COVEY__INTERNAL__V1__UPDATE_METADATA_REQUEST__INIT;
    change.change = (Covey__V1__UpdateInstanceMetadataRequest *)request;
    AUTO(job_end) struct job *job = NULL;
    if (find_reachable(call, request->project, request->name, &instance, &change.spec, err) != STATUS_OK ||
        begin_change(instance, &job, err) != STATUS_OK ||
        agent_update_metadata(to_agent(instance->member, rpc_arena(call), 0), &change, NULL, err) != STATUS_OK ||
        confirm_change(call, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event("instance-metadata-updated", instance, rpc_caller(call), NULL);
    return STATUS_OK;
}

int list_instance_templates(struct rpc_call *call, const Covey__V1__ListInstanceTemplatesRequest *request,
                            Covey__V1__ListInstanceTemplatesResponse **response, struct error *err, void *ud)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    Covey__V1__ListInstanceTemplatesResponse *answer = NULL;
    if (find_reachable(call, request->project, request->name, &instance, &spec, err) != STATUS_OK ||
        agent_list_templates(to_agent(instance->member, rpc_arena(call), 0), spec, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = answer;
    return STATUS_OK;
}

enum template_action { TEMPLATE_READ, TEMPLATE_WRITE, TEMPLATE_DELETE };

/* Calls the agent for one template file. Only a read needs `content`. */
static int call_for_template(struct rpc_call *call, const Covey__V1__InstanceTemplateRequest *request,
                             enum template_action action, const char *event,
                             Covey__Internal__V1__TemplateResponse **content, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__TemplateRequest file = COVEY__INTERNAL__V1__TEMPLATE_REQUEST__INIT;
    if (str_empty(request->path)) {
        return error_invalid(err, "path", "missing path argument");
    }
    AUTO(job_end) struct job *job = NULL;
    if (find_reachable(call, request->project, request->name, &instance, &file.spec, err) != STATUS_OK ||
        (action != TEMPLATE_READ && begin_change(instance, &job, err) != STATUS_OK)) {
        return (int)err->code;
    }
    file.name = request->path;
    file.data = request->data;
    const struct agent_route route = to_agent(instance->member, rpc_arena(call), 0);
    int status = action == TEMPLATE_READ    ? agent_read_template(route, &file, content, err)
                 : action == TEMPLATE_WRITE ? agent_write_template(route, &file, NULL, err)
                                            : agent_delete_template(route, &file, NULL, err);
    if (status == STATUS_OK && action != TEMPLATE_READ) {
        status = confirm_change(call, instance, err);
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

int get_instance_template(struct rpc_call *call, const Covey__V1__InstanceTemplateRequest *request,
                          Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__TemplateResponse *answer = NULL;
    int status = call_for_template(call, request, TEMPLATE_READ, "instance-metadata-template-retrieved", &answer, err);
    if (status != STATUS_OK || !answer) {
        return status;
    }
    Covey__V1__ExportImageResponse part = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile file = COVEY__V1__EXPORT_FILE__INIT, *files = &file;
    part.data = answer->data;
    part.files = &files;
    part.n_files = 1;
    file.name = request->path;
    file.size = (int64_t)part.data.len;
    return rpc_send(call, &part.base, err);
}

int write_instance_template(struct rpc_call *call, const Covey__V1__InstanceTemplateRequest *request,
                            Covey__V1__Empty **response, struct error *err, void *ud)
{
    return call_for_template(call, request, TEMPLATE_WRITE, "instance-metadata-template-created", NULL, err);
}

int delete_instance_template(struct rpc_call *call, const Covey__V1__InstanceTemplateRequest *request,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    return call_for_template(call, request, TEMPLATE_DELETE, "instance-metadata-template-deleted", NULL, err);
}
