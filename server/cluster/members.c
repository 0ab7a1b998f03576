/* Calls to members' agents; who is there; names to ids. Thread: any. */
#include "members.h"
#include "agents.h"

#include "cluster.h"
#include "offline.h"
#include "server/model/refusals.h"
#include "proto/rpc/codec.h"
#include "server/core/base/rehearsal.h"
#include "server/core/base/state.h"
#include "server/core/operations/job_report.h"
#include <inttypes.h>
#include <pthread.h>
#include <string.h>
#include <unistd.h>

enum { AGENT_RECONNECT_MS = 2000, AGENT_RETRY_MS = 100, PENDING_POLL_MS = 10 };

bool member_connected(uint64_t id)
{
    return id == daemon_id(the_daemon) || (member_online(the_daemon, id) && attach_member_ready(id));
}

struct watched_call {
    uint64_t member;
    bool (*wanted)(void); /* the caller's, or NULL */
    struct error lost;    /* set if the member has gone offline */
};

static _Thread_local struct watched_call *watched; /* rpc_options.wanted has no argument */

static bool is_wanted_and_online(void)
{
    return member_check_online(watched->member, &watched->lost) == STATUS_OK && (watched->wanted == NULL || watched->wanted());
}

/* A connection can outlive its member's service, as after a fault in one direction. */
static int call_while_online(struct rpc_channel *channel, uint64_t member, const char *service, const char *method, const ProtobufCMessage *request,
                             ProtobufCMessage **response, struct arena *arena, struct rpc_options options, struct error *err)
{
    struct watched_call call = {.member = member, .wanted = options.wanted, .lost = ERROR_INIT}, *outer = watched;
    const uint64_t awaited = job_note_awaited_member(member);
    options.wanted = is_wanted_and_online;
    watched = &call;
    const int status = rpc_unary(channel, service, method, request, response, arena, &options, err);
    watched = outer;
    job_note_awaited_member(awaited);
    if (status != STATUS_CANCELLED || call.lost.code == STATUS_OK) {
        return status;
    }
    *err = call.lost;
    return (int)err->code;
}

int member_call(struct daemon *daemon, uint64_t member, const char *service, const char *method,
                const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                struct rpc_options options, struct error *err)
{
    char leadership[LEADERSHIP_TEXT_MAX];
    const char *const metadata[] = {LEADERSHIP_KEY, leadership, NULL};
    uint64_t term = member != daemon_id(daemon) ? daemon_leading_term(daemon) : 0;
    if (term != 0) {
        snprintf(leadership, sizeof leadership, "%" PRIu64 " %" PRIu64, state_epoch(), term);
        options.metadata = metadata;
    }
    *response = NULL;
    if (rehearsal_active() && !str_eq(method, "GetNetworkLeases") && !str_eq(method, "ListHostNetworks") &&
        !str_eq(method, "GetChassis")) { /* validation needs these, which only read */
        return error_set(err, STATUS_FAILED_PRECONDITION, "A rehearsal cannot call cluster members");
    }
    if (member_check_online(member, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct rpc_channel *channel = member_channel(daemon, member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    int64_t end = time_mono_ms() + AGENT_RECONNECT_MS;
    int status;
    for (;;) { /* agent calls may be repeated; a member that has just come back may not be connected again yet */
        *err = (struct error)ERROR_INIT; /* a successful call must not leave the error of an earlier attempt */
        status = call_while_online(channel, member, service, method, request, response, arena, options, err);
        if (status != STATUS_UNAVAILABLE || err->not_leader || time_mono_ms() >= end || !member_online(daemon, member)) {
            break;
        }
        usleep(AGENT_RETRY_MS * 1000);
    }
    rpc_channel_unref(channel);
    return status;
}

int agent_call(struct daemon *daemon, uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
               int64_t timeout_ms, struct error *err)
{
    struct rpc_options options = {.timeout_ms = timeout_ms == 0 ? AGENT_TIMEOUT_MS : timeout_ms};
    return member_call(daemon, member, "covey.internal.v1.Agent", method, request, response, arena, options, err);
}

int agent_call_leading(struct daemon *daemon, uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                       int64_t timeout_ms, struct error *err)
{
    const struct agent_route route = to_agent_as_leader(member, arena, timeout_ms);
    return route.send(&route, "covey.internal.v1.Agent", method, request, response, err);
}

int target_resolve(struct daemon *daemon, const char *target, uint64_t *member, struct error *err)
{
    *member = 0;
    if (str_empty(target)) {
        return STATUS_OK;
    }
    if (!daemon_clustered(daemon)) {
        return strcmp(target, "none") == 0 /* the location that objects show here */
                   ? STATUS_OK
                   : error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Target only allowed when clustered");
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *m = view_member_by_name(view, target);
    if (m != NULL && m->state != 1) {
        *member = m->id;
    }
    view_unref(view);
    return *member != 0 ? STATUS_OK : error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
}

static bool spare_sees_pending(const char *name)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(the_daemon)), *named = view_member_by_name(view, name);
    const bool pending = self != NULL && self->raft_role == ROLE_SPARE && named != NULL && named->state == MEMBER_PENDING;
    view_unref(view);
    return pending;
}

int target_route(struct rpc_call *call, const char *target, uint64_t *member, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + VIEW_PROPAGATION_MS;
    while (!str_empty(target) && spare_sees_pending(target) && !rpc_call_cancelled(call) && time_mono_ms() < until_ms) {
        usleep(PENDING_POLL_MS * 1000);
    }
    const int status = target_resolve(the_daemon, target, member, err);
    if (status == STATUS_OK && *member != 0 && !member_online(the_daemon, *member)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline", target);
    }
    return status;
}

uint64_t member_asked(const struct rpc_call *call)
{
    const char *fingerprint = rpc_call_passed_by(call);
    const struct view *view = view_get();
    uint64_t id = daemon_id(the_daemon);
    for (size_t i = 0; i < view->message->n_members && *fingerprint != '\0'; i++) {
        if (strcmp(view->message->members[i]->fingerprint, fingerprint) == 0) {
            id = view->message->members[i]->id;
        }
    }
    view_unref(view);
    return id;
}

int member_find(const char *name, uint64_t *member, struct error *err)
{
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Server is not clustered");
    }
    int status = target_resolve(the_daemon, name, member, err);
    if (status == STATUS_OK && *member == 0) {
        status = error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    return status != STATUS_OK || member_online(the_daemon, *member) ? status : error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline", name);
}

int member_refuse_down(const char *name, const char *address, struct error *err)
{
    error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "peer node %s is down", address);
    error_blame_member(err, name);
    return error_advise(err, REMEDY(CLUSTER_REMOVE, .member = name, .flags = "force host-is-off"), "start the member %s[, or, if it is lost for good, switch its host off and run {}]", name);
}

int members_all_up(struct error *err)
{
    enum { PENDING = 1 };
    const struct view *view = view_get();
    int status = STATUS_OK;
    for (size_t i = 0; i < view->message->n_members && status == STATUS_OK; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != PENDING && !member_online(the_daemon, member->id)) {
            status = member_refuse_down(member->name, member->address, err);
        }
    }
    view_unref(view);
    return status;
}

struct each {
    void (*work)(void *ud, size_t index, struct arena *arena);
    void *ud;
    size_t index;
};

static void *run_each(void *ud)
{
    struct each *each = ud;
    struct arena arena;
    arena_init(&arena);
    each->work(each->ud, each->index, &arena);
    arena_clear(&arena);
    return NULL;
}

void members_each(size_t count, void (*work)(void *ud, size_t index, struct arena *arena), void *ud)
{
    for (size_t first = 0; first < count; first += MEMBERS_PARALLEL_MAX) {
        pthread_t threads[MEMBERS_PARALLEL_MAX];
        struct each each[MEMBERS_PARALLEL_MAX];
        bool started[MEMBERS_PARALLEL_MAX];
        size_t n = count - first < MEMBERS_PARALLEL_MAX ? count - first : MEMBERS_PARALLEL_MAX;
        for (size_t i = 0; i < n; i++) {
            each[i] = (struct each){work, ud, first + i};
            started[i] = n > 1 && !rehearsal_active() && pthread_create(&threads[i], NULL, run_each, &each[i]) == 0;
            if (!started[i]) { /* no thread to be had, no need of one, or it would be outside this thread's rehearsal */
                run_each(&each[i]);
            }
        }
        for (size_t i = 0; i < n; i++) {
            if (started[i]) {
                pthread_join(threads[i], NULL);
            }
        }
    }
}
