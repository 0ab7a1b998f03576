/* See transition.h, and docs/design/power.md for the states. */
#include "transition.h"

#include "due_start.h"
#include "halted.h"
#include "power.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/operations/kinds.h"

static const char restarts[] = "The instance is going to start again";
static const char deletes[] = "The ephemeral instance is going to be deleted";

static const char *find_request(const struct instance *instance)
{
    if (instance->phase == PHASE_CREATING) {
        return TRANSITION_CREATION;
    }
    if (instance->phase == PHASE_DELETING && instance->ephemeral) {
        return deletes;
    }
    return instance->power.pending ? "The instance is being started, stopped or restarted" : NULL;
}

static bool is_unchanged(const struct instance *before, const struct instance *now)
{
    return now->id == before->id && now->member == before->member &&
           now->power.generation == before->power.generation && !now->power.pending;
}

/* The instance should run according to its row. That also holds after an exit that has not been recorded yet, and if
 * nothing is going to start it, as with boot.autostart=false after a boot. */
static int find_coming_start(const struct instance *instance, struct arena *arena, const char **transition,
                             struct error *err)
{
    Covey__Internal__V1__ListInstancesResponse *list = NULL;
    struct instance *now = NULL;
    AUTO(job_end) struct job *idle = job_try(JOB_INSPECT, instance->id);
    /* A due start is deleted after the start, so it is read before the host is asked. */
    const bool is_due = due_start_is_recorded(instance->id);
    if (power_list_host(instance->member, arena, &list, err) != STATUS_OK ||
        instance_find(instance->project, instance->name, arena, &now, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct power_report host = power_find_report(list, instance->project, instance->name);
    const enum power_event observed = power_observe(&now->power, &host);
    if (host.alive || !is_unchanged(instance, now) || instance_restarts_after(now, &host)) {
        *transition = restarts;
    } else if (observed == POWER_EXITED && instance_ends_with_stop(now)) {
        *transition = deletes;
    } else if (observed == POWER_STOP_DONE || (observed == POWER_EXITED && str_empty(host.crash))) {
        *transition = NULL; /* a long job, such as a backup, may delay the record */
    } else if (idle == NULL) {
        *transition = "An operation has stopped the instance, and has not ended yet";
    } else if (now->member_state == MEMBER_EVACUATED) {
        *transition = "The instance is stopped until its member is restored";
    } else {
        *transition = is_due || !list->autostart_done || attach_member_stopping(now->member) ? restarts : NULL;
    }
    return STATUS_OK;
}

struct creations {
    const char *resources;
    int64_t count;
};

/* Only its operation shows that a created instance has yet to be started. */
static int count_creations(struct sql *sql, void *ud, struct error *err)
{
    struct creations *creations = ud;
    return sql_get_int(sql, &creations->count, err,
                       "SELECT count(*) FROM operations WHERE type = ?1 AND status < ?2 AND resources = ?3", "iis",
                       (int64_t)KIND_CREATE, (int64_t)OP_SUCCESS, creations->resources);
}

int find_transition(struct rpc_call *call, const Covey__Internal__V1__FindTransitionRequest *request,
                    Covey__Internal__V1__FindTransitionResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    const char *project = project_or_default(request->project);
    struct creations creations = {.resources = instance_resources(arena, project, request->name)};
    /* In this order, the instance has the result of a creation that has ended. */
    if ((request->is_stopped &&
         daemon_read(the_daemon, DB_LINEARIZABLE, count_creations, &creations, NULL, err) != STATUS_OK) ||
        instance_find(project, request->name, arena, &instance, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *transition = creations.count > 0 ? TRANSITION_CREATION : find_request(instance);
    if (transition == NULL && request->is_stopped && power_should_run(instance->power.state) &&
        find_coming_start(instance, arena, &transition, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(arena, sizeof **response);
    covey__internal__v1__find_transition_response__init(*response);
    (*response)->transition = transition != NULL ? (char *)transition : "";
    return STATUS_OK;
}
