/* See agents.h. */
#include "agents.h"

#include "members.h"
#include "proto/rpc/codec.h"

#include <assert.h>
#include <pthread.h>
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

struct asking {
    struct agent_question *questions;
    const char *service, *method;
    int64_t timeout_ms;
    pthread_mutex_t lock; /* protects answers */
    struct arena *answers;
};

static void ask_one(void *ud, size_t index, struct arena *arena)
{
    struct asking *asking = ud;
    struct agent_question *question = &asking->questions[index];
    const struct agent_route route = to_agent(question->member, arena, asking->timeout_ms);
    ProtobufCMessage *answer = NULL;
    question->err = (struct error)ERROR_INIT;
    if (send_plain(&route, asking->service, asking->method, question->request, &answer, &question->err) == STATUS_OK) {
        pthread_mutex_lock(&asking->lock);
        question->answer = codec_copy(answer, asking->answers);
        pthread_mutex_unlock(&asking->lock);
    }
}

static void ask_each(const char *service, const char *method, struct agent_question *questions, size_t count,
                     const struct agent_group *group)
{
    struct asking asking = {questions, service, method, group->timeout_ms, PTHREAD_MUTEX_INITIALIZER, group->arena};
    members_each(count, ask_one, &asking);
}

void agent_ask_each(struct agent_question *questions, size_t count, const char *method, int64_t timeout_ms,
                    struct arena *arena)
{
    const struct agent_group group = to_agents(arena, timeout_ms);
    ask_each(covey__internal__v1__agent__descriptor.name, method, questions, count, &group);
}

/* The typed questions differ from struct agent_question only in the types that they point to. */
static void send_each(const struct agent_group *group, const char *service, const char *method, void *questions,
                      size_t question_size, size_t count)
{
    assert(question_size == sizeof(struct agent_question));
    if (count == 0) {
        return;
    }
    struct agent_question *untyped = arena_alloc(group->arena, count * question_size);
    memcpy(untyped, questions, count * question_size);
    ask_each(service, method, untyped, count, group);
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
