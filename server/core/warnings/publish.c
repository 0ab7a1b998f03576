/* Sends this member's conditions to the leader. A thread exists only while a change has not been stored. */
#include "publish.h"

#include "server/agent/system/conditions.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"

#include <stdatomic.h>

enum {
    GATHER_MS = 200, /* changes within this time are published together */
    RETRY_MS = 2000,
};

static atomic_bool started;

static Covey__Internal__V1__PublishConditionsRequest *build_request(bool by_leader, struct arena *arena)
{
    const struct condition_list list = conditions_list(by_leader, arena);
    Covey__Internal__V1__PublishConditionsRequest *request = arena_alloc(arena, sizeof *request);
    covey__internal__v1__publish_conditions_request__init(request);
    request->member = daemon_id(the_daemon);
    request->unchecked_kinds = list.unchecked_kinds;
    request->unchecked_high_kinds = list.unchecked_high_kinds;
    request->conditions = arena_alloc(arena, (list.count + 1) * sizeof(void *));
    for (size_t i = 0; i < list.count; i++) {
        const struct condition *one = &list.items[i];
        Covey__Internal__V1__Condition *out = arena_alloc(arena, sizeof *out);
        covey__internal__v1__condition__init(out);
        out->kind = one->kind;
        out->member = by_leader ? one->member : request->member;
        out->project = (char *)condition_project(one);
        out->entity = (char *)condition_url(one, arena);
        out->part = (char *)one->part;
        out->cause = (char *)one->cause;
        out->advice = one->advice;
        out->peers = (char *)one->peers;
        out->escalation = one->escalation;
        out->culprit = (char *)one->culprit;
        request->conditions[request->n_conditions++] = out;
    }
    return request;
}

static int publish(struct arena *arena, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    if (!daemon_leads(the_daemon)) {
        return ask_cluster(NULL, "covey.internal.v1.Warnings", "Publish", &build_request(false, arena)->base, &answer,
                           arena, err);
    }
    if (conditions_mirror(HOLDER_MEMBER, build_request(false, arena), err) != STATUS_OK) {
        return (int)err->code;
    }
    return conditions_mirror(HOLDER_LEADER, build_request(true, arena), err);
}

static int64_t run_pass(void *ud)
{
    static bool failing;
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    const int status = publish(&arena, &err);
    arena_clear(&arena);
    if (status != STATUS_OK && !failing) {
        log_info("conditions.publish", "error=\"%s\" text=\"trying again\"", err.text);
    }
    failing = status != STATUS_OK;
    return failing ? RETRY_MS : BACKGROUND_DONE;
}

void conditions_publish(void)
{
    static struct background_task task = {.name = "conditions", .run = run_pass, .gather_ms = GATHER_MS};
    if (atomic_load(&started)) {
        background_task_request(&task);
    }
}

void conditions_publish_start(void)
{
    atomic_store(&started, true);
    conditions_watch(conditions_publish);
    conditions_publish();
}
