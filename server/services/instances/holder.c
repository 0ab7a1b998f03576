/* Routes calls to the member that holds an instance (ROUTE_HOLDER). The leader says which member that is. */
#include "holder.h"

#include "covey/internal/v1/instance.rpc.h"
#include "instance.h"
#include "server/cluster/cluster.h"
#include "server/core/base/ask.h"
#include "server/core/base/project.h"

/* On the leader. */
static int locate_instance(struct rpc_call *call, const Covey__Internal__V1__LocateInstanceRequest *request,
                           Covey__Internal__V1__LocateInstanceResponse **response, struct error *err, void *ud)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(request->project, request->name, rpc_arena(call), &instance, &spec, err) != STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__LocateInstanceResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__locate_instance_response__init(out);
    out->member = instance->member;
    out->spec = spec;
    out->moves = busy_with(BUSY_INSTANCE, instance->id, "migrate");
    *response = out;
    return STATUS_OK;
}

/* Members below this API level cannot serve such calls. */
static bool serves_holder_calls(uint64_t member)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *known = view_member_by_id(view, member);
    bool takes = member == daemon_id(the_daemon) || known == NULL || known->api_extensions >= COVEY_API_HOLDER;
    view_unref(view);
    return takes;
}

static int request_location(struct rpc_call *call, const char *project, const char *name, ProtobufCMessage **response,
                            struct error *err)
{
    Covey__Internal__V1__LocateInstanceRequest question = COVEY__INTERNAL__V1__LOCATE_INSTANCE_REQUEST__INIT;
    question.project = (char *)project;
    question.name = (char *)name;
    return ask_cluster(call, "covey.internal.v1.Instances", "LocateInstance", &question.base, response, rpc_arena(call),
                       err);
}

static int find_holder(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err)
{
    ProtobufCMessage *response = NULL;
    int status = request_location(call, project_or_default(codec_get_string(request, "project")),
                                  codec_get_string(request, "name"), &response, err);
    if (status == STATUS_UNIMPLEMENTED) { /* an older leader runs the call itself */
        uint64_t leader = daemon_leader_id(the_daemon);
        *member = leader != 0 ? leader : attach_known_leader();
        return *member != 0 && *member != daemon_id(the_daemon) ? STATUS_OK : status;
    }
    if (status != STATUS_OK) {
        return status;
    }
    uint64_t holder = ((const Covey__Internal__V1__LocateInstanceResponse *)response)->member;
    rpc_call_set_object(call, response);
    *member = serves_holder_calls(holder) ? holder : 0;
    return STATUS_OK;
}

Covey__Internal__V1__InstanceSpec *instance_located(const struct rpc_call *call, uint64_t *member)
{
    const Covey__Internal__V1__LocateInstanceResponse *found = rpc_call_object(call);
    covey_assert(found != NULL);
    *member = found->member;
    return found->spec;
}

int instance_held_here(const struct rpc_call *call, Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    uint64_t member = 0;
    *spec = instance_located(call, &member);
    return member == daemon_id(the_daemon)
               ? STATUS_OK
               : error_set(err, STATUS_UNIMPLEMENTED,
                           "The instance's cluster member must be upgraded to support this request");
}

int instance_stays(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    ProtobufCMessage *response = NULL;
    if (request_location(call, spec->project, spec->name, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__LocateInstanceResponse *now =
        (const Covey__Internal__V1__LocateInstanceResponse *)response;
    return !now->moves && now->member == daemon_id(the_daemon) && str_eq(now->spec->volume, spec->volume)
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE,
                           "The instance is being moved: try again when the move has finished");
}

void instance_tell(const struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, const char *action,
                   const char *context)
{
    Covey__Internal__V1__TellInstanceEventRequest event = COVEY__INTERNAL__V1__TELL_INSTANCE_EVENT_REQUEST__INIT;
    struct error err = ERROR_INIT;
    char location[256];
    daemon_name(the_daemon, location, sizeof location);
    event.project = spec->project;
    event.name = spec->name;
    event.action = (char *)action;
    event.context = (char *)(context != NULL ? context : "");
    event.location = location;
    if (tell_cluster(call, "covey.internal.v1.Instances", "TellInstanceEvent", &event.base, &err) != STATUS_OK) {
        log_warn("instance.event", "action=%s instance=%s error=\"%s\"", action, spec->name, err.text);
    }
}

/* On the leader, which emits all events. */
static int emit_event(struct rpc_call *call, const Covey__Internal__V1__TellInstanceEventRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    const char *url = instance_url(rpc_arena(call), "instances", request->project, request->name);
    events_lifecycle(request->action, url, request->project, rpc_caller(call), request->context, request->location);
    return STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Instances, LocateInstance, locate_instance),
    RPC_METHOD(Internal_Instances, TellInstanceEvent, emit_event),
};

void instance_holder_bind(void)
{
    holder_register("covey.v1.Instances", find_holder);
    rpc_bind("covey.internal.v1.Instances", bindings, sizeof bindings / sizeof *bindings, NULL);
}
