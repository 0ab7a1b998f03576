/* Routes calls to the member that holds an instance (ROUTE_HOLDER). The leader says which member that is. */
#include "holder.h"

#include "covey/internal/v1/instance.rpc.h"
#include "covey/v1/instance.pb-c.h"
#include "location_leases.h"
#include "server/cluster/cluster.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/project.h"
#include "server/services/instances/instance.h"
#include <stdcountof.h>

/* On the leader. Sets *id if it grants a lease. An operation may have ended just before, so the caller reads the
 * instance again. */
static int grant_lease(const Covey__Internal__V1__LocateInstanceRequest *request, struct arena *arena, int64_t *id,
                       struct error *err)
{
    struct instance *instance = NULL;
    if (instance_find(request->project, request->name, arena, &instance, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *id = location_lease_grant(instance) ? instance->id : 0;
    return STATUS_OK;
}

/* On the leader. */
static int locate_instance(struct rpc_call *call, const Covey__Internal__V1__LocateInstanceRequest *request,
                           Covey__Internal__V1__LocateInstanceResponse **response, struct error *err, void *ud)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int64_t leased = 0;
    if ((request->lease && grant_lease(request, rpc_arena(call), &leased, err) != STATUS_OK) ||
        instance_find(request->project, request->name, rpc_arena(call), &instance, &spec, err) != STATUS_OK ||
        instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__LocateInstanceResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__locate_instance_response__init(out);
    out->member = instance->member;
    out->spec = spec;
    /* The root of an unfinished or failed creation, or of a deletion, may be discarded like the old root of a move. */
    AUTO(job_end) struct job *job = job_try(JOB_VISIT, instance->id);
    out->moves = instance->phase != PHASE_CREATED || job == NULL;
    out->lease_ms = instance->id == leased && !instance->ephemeral && !out->moves ? LOCATION_LEASE_MS : 0;
    *response = out;
    return STATUS_OK;
}

static int request_location(struct rpc_call *call, const char *project, const char *name, bool lease,
                            struct leased_location *out, struct error *err)
{
    Covey__Internal__V1__LocateInstanceRequest question = COVEY__INTERNAL__V1__LOCATE_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    question.project = (char *)project;
    question.name = (char *)name;
    question.lease = lease;
    const int64_t asked_ms = time_mono_ms();
    if (ask_cluster(call, "covey.internal.v1.Instances", "LocateInstance", &question.base, &response, rpc_arena(call),
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    out->answer = (const Covey__Internal__V1__LocateInstanceResponse *)response;
    out->until_ms = asked_ms + out->answer->lease_ms;
    if (out->answer->lease_ms > 0) {
        location_lease_keep(out);
    }
    return STATUS_OK;
}

/* Only file writes use leases. Other calls need more of the instance than its location, or do not come in series. */
static int find_location(struct rpc_call *call, const ProtobufCMessage *request, struct leased_location *out,
                         struct error *err)
{
    const char *project = project_or_default(codec_get_string(request, "project"));
    const char *name = codec_get_string(request, "name");
    const bool lease = request->descriptor == &covey__v1__write_instance_file_request__descriptor &&
                       rpc_sees(rpc_caller(call), project);
    if (lease && location_lease_find(project, name, rpc_arena(call), out)) {
        return STATUS_OK;
    }
    return request_location(call, project, name, lease, out, err);
}

/* Returns 0 if none is known. */
static uint64_t known_leader(void)
{
    const uint64_t leader = daemon_leader_id(the_daemon);
    return leader != 0 ? leader : attach_known_leader();
}

static int find_holder(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err)
{
    struct leased_location *location = arena_alloc(rpc_arena(call), sizeof *location);
    if (find_location(call, request, location, err) != STATUS_OK) {
        return (int)err->code;
    }
    rpc_call_set_object(call, location);
    *member = location->answer->member;
    return STATUS_OK;
}

int instance_held_here(const struct rpc_call *call, Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    const struct leased_location *found = rpc_call_object(call);
    covey_assert(found != NULL);
    *spec = found->answer->spec;
    return found->answer->member == daemon_id(the_daemon)
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "The instance is on another cluster member");
}

bool instance_is_leased(const struct rpc_call *call)
{
    const struct leased_location *location = rpc_call_object(call);
    return time_mono_ms() < location->until_ms;
}

int instance_stays(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    struct leased_location location = *(const struct leased_location *)rpc_call_object(call);
    if (!instance_is_leased(call) &&
        request_location(call, spec->project, spec->name, false, &location, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__LocateInstanceResponse *now = location.answer;
    return !now->moves && now->member == daemon_id(the_daemon) && str_eq(now->spec->volume, spec->volume)
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE,
                           "The instance is being moved, created or deleted: try again afterwards");
}

static void emit_here(const struct rpc_call *call, const Covey__Internal__V1__TellInstanceEventRequest *event)
{
    struct arena arena;
    arena_init(&arena);
    events_lifecycle(event->action, instance_url(&arena, "instances", event->project, event->name), event->project,
                     rpc_caller(call), event->context, event->location);
    arena_clear(&arena);
}

static thread_local uint64_t called_leader;

static bool called_leader_leads(void)
{
    return known_leader() == called_leader;
}

/* Each pushed file waits for its event, so this first calls the leader directly. If that fails or the leader changes,
 * this member's dispatcher searches for the leader. */
static int send_event(const struct rpc_call *call, const ProtobufCMessage *event, struct error *err)
{
    static const char service[] = "covey.internal.v1.Instances", method[] = "TellInstanceEvent";
    static const char *const forwarded[] = {"covey-forwarded", "1", NULL}; /* a former leader must not pass it on too */
    const struct rpc_options options = {.timeout_ms = ASK_MS,
                                        .metadata = forwarded,
                                        .on_behalf_of = call,
                                        .outlives = true,
                                        .wanted = called_leader_leads};
    called_leader = known_leader();
    struct rpc_channel *channel = member_channel(the_daemon, called_leader, ERROR_IGNORED);
    ProtobufCMessage *response = NULL;
    struct arena arena;
    arena_init(&arena);
    const int status = channel != NULL ? rpc_unary(channel, service, method, event, &response, &arena, &options, err)
                                       : STATUS_UNAVAILABLE;
    arena_clear(&arena);
    rpc_channel_unref(channel);
    if (status == STATUS_OK || status == STATUS_DEADLINE_EXCEEDED) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return cluster_notify(call, service, method, event, err);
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
    if (daemon_leads(the_daemon)) {
        emit_here(call, &event);
    } else if (send_event(call, &event.base, &err) != STATUS_OK) {
        log_warn("instance.event", "action=%s instance=%s error=\"%s\"", action, spec->name, err.text);
    }
}

/* On the leader, which emits all events. */
static int emit_event(struct rpc_call *call, const Covey__Internal__V1__TellInstanceEventRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    emit_here(call, request);
    return STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Instances, LocateInstance, locate_instance),
    RPC_METHOD(Internal_Instances, TellInstanceEvent, emit_event, .brief = true),
};

void instance_holder_bind(void)
{
    location_leases_enforce();
    holder_register("covey.v1.Instances", find_holder);
    rpc_bind("covey.internal.v1.Instances", bindings, countof(bindings), NULL);
}
