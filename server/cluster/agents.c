/* See agents.h. */
#include "agents.h"

#include "members.h"

#include <assert.h>
#include <string.h>

static int send_plain(const struct agent_route *route, const char *service, const char *method,
                      const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = route->timeout_ms == 0 ? AGENT_TIMEOUT_MS : route->timeout_ms};
    return member_call(the_daemon, route->member, service, method, request, response, route->arena, options, err);
}

static bool leads(void)
{
    return daemon_leads(the_daemon);
}

static int send_as_leader(const struct agent_route *route, const char *service, const char *method,
                          const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = route->timeout_ms, .wanted = leads};
    const int status =
        member_call(the_daemon, route->member, service, method, request, response, route->arena, options, err);
    return status == STATUS_CANCELLED ? error_not_leader(err, daemon_leader_id(the_daemon)) : status;
}

/* The typed questions differ from struct agent_question only in the types that they point to. */
static void send_each(const struct agent_group *group, const char *service, const char *method, void *questions,
                      size_t question_size, size_t count)
{
    assert(str_eq(service, covey__internal__v1__agent__descriptor.name));
    assert(question_size == sizeof(struct agent_question));
    if (count == 0) {
        return;
    }
    struct agent_question *untyped = arena_alloc(group->arena, count * question_size);
    memcpy(untyped, questions, count * question_size);
    agent_ask_each(untyped, count, method, group->timeout_ms, group->arena);
    memcpy(questions, untyped, count * question_size);
}

struct agent_group to_agents(struct arena *arena, int64_t timeout_ms)
{
    return (struct agent_group){.send = send_each, .arena = arena, .timeout_ms = timeout_ms};
}

struct agent_route to_agent(uint64_t member, struct arena *arena, int64_t timeout_ms)
{
    return (struct agent_route){.send = send_plain, .member = member, .arena = arena, .timeout_ms = timeout_ms};
}

struct agent_route to_agent_as_leader(uint64_t member, struct arena *arena, int64_t timeout_ms)
{
    return (struct agent_route){.send = send_as_leader, .member = member, .arena = arena, .timeout_ms = timeout_ms};
}
