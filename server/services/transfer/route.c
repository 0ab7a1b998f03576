/* See route.h. */
#include "route.h"

#include "progress.h"
#include "route_guard.h"
#include "server/agent/registry/registry.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/job_interrupts.h"

enum { PROGRESS_MS_MAX = 2000 }; /* for a member's response */

static thread_local const struct agent_route *current; /* rpc_options.wanted has no argument */
static thread_local struct restore_route *restoring;   /* the same; NULL for other calls */
static thread_local const struct route_guard *own_guard;

void route_guard_set(const struct route_guard *guard)
{
    own_guard = guard;
}

static int check_wanted(const struct agent_route *route, struct error *err)
{
    const struct route_source *source = route->ud;
    if (!daemon_leads(the_daemon)) {
        return error_not_leader(err, daemon_leader_id(the_daemon));
    }
    if (op_check_cancelled(source->op, err) != STATUS_OK || job_check_yield(source->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source->member != 0 && member_check_online(source->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source->instance != NULL &&
        instance_status(the_daemon, source->member, source->project, source->instance, NULL) == INSTANCE_STOPPED) {
        return error_set(err, STATUS_ABORTED, "The instance was stopped by force while it was being copied: try again");
    }
    return own_guard != NULL ? own_guard->check(own_guard->ud, route->member, err) : STATUS_OK;
}

static void report_restore(uint64_t member)
{
    Covey__Internal__V1__UnpackBackupRequest request = COVEY__INTERNAL__V1__UNPACK_BACKUP_REQUEST__INIT;
    Covey__Internal__V1__MakeBackupResponse *progress = NULL;
    struct arena arena;
    arena_init(&arena);
    request.id = (char *)restoring->upload;
    const int status =
        agent_get_restore_progress(to_agent(member, &arena, PROGRESS_MS_MAX), &request, &progress, ERROR_IGNORED);
    if (status == STATUS_OK) {
        backup_report_progress(restoring->op, "restore_backup_progress", progress->size, restoring->since_ms);
    }
    restoring->has_no_progress = status == STATUS_NOT_FOUND;
    arena_clear(&arena);
}

static bool is_wanted(void)
{
    if (restoring != NULL && !restoring->has_no_progress) {
        report_restore(current->member);
    }
    return check_wanted(current, ERROR_IGNORED) == STATUS_OK && member_online(the_daemon, current->member);
}

static int send_while_wanted(const struct agent_route *route, const char *service, const char *method,
                             const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = route->timeout_ms, .wanted = is_wanted};
    if (check_wanted(route, err) != STATUS_OK) {
        return (int)err->code;
    }
    current = route;
    const int status =
        member_call(the_daemon, route->member, service, method, request, response, route->arena, options, err);
    current = NULL;
    if (status != STATUS_CANCELLED) {
        return status;
    }
    if (check_wanted(route, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "The cluster member went offline");
}

struct agent_route to_agent_reading(const struct route_source *source, uint64_t member, int64_t timeout_ms)
{
    return (struct agent_route){.send = send_while_wanted,
                                .member = member,
                                .arena = op_arena(source->op),
                                .timeout_ms = timeout_ms,
                                .ud = (void *)source};
}

struct agent_route to_agent_until_cancelled(struct op *op, uint64_t member, int64_t timeout_ms)
{
    const struct route_source none = {.op = op};
    return to_agent_reading(arena_memdup(op_arena(op), &none, sizeof none), member, timeout_ms);
}

static int send_restoring(const struct agent_route *route, const char *service, const char *method,
                          const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    restoring = route->ud;
    const struct agent_route plain = to_agent_until_cancelled(restoring->op, route->member, route->timeout_ms);
    const int status = send_while_wanted(&plain, service, method, request, response, err);
    if (status == STATUS_OK && !restoring->has_no_progress) {
        report_restore(route->member); /* the total; restic may count all its packs only at the end */
    }
    restoring = NULL;
    return status;
}

struct agent_route to_agent_restoring(struct restore_route *restore, uint64_t member, int64_t timeout_ms)
{
    restore->since_ms = restore->since_ms != 0 ? restore->since_ms : time_mono_ms();
    return (struct agent_route){.send = send_restoring,
                                .member = member,
                                .arena = op_arena(restore->op),
                                .timeout_ms = timeout_ms,
                                .ud = restore};
}
