/* The dispatcher's policy: where a call runs and whether this member takes it at the moment. Runs on worker threads; route_now,
 * here_now and confirm_call on queue threads, without waiting. */
#include "route.h"

#include "request_mask.h"
#include "request_spelling.h"
#include "proto/rpc/bytes.h"
#include "proto/rpc/call_request.h"
#include "server/core/base/bulk_channel.h"
#include "server/cluster/cluster.h"
#include "server/cluster/upgrade_wait.h"
#include "server/core/listener/gateway_socket.h"
#include "server/core/operations/operations.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/state.h"
#include "server/services/config/listen_keys.h"
#include "stopping.h"
#include <fcntl.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    DESCRIPTION_BYTES_MAX = 64 << 10,
    PASSAGE_PIPE_BYTES = 1 << 20,
    START_PATIENCE_MS = 2000, /* a start takes less than a second: who woke the daemon by connecting waits for it; who meets one that cannot serve hears so */
};

/* Requests to agents name the leadership under which they were sent. One that was held up on its way (a paused member, a broken network) may find that the next
 * leader has settled the matter otherwise: this member refuses it once it has a view of that leader's. */
static int fence(const struct rpc_call *call, struct error *err)
{
    const char *text = rpc_metadata(call, LEADERSHIP_KEY);
    uint64_t epoch = 0, term = 0;
    if (text == NULL) {
        return STATUS_OK; /* asked by a member for itself, or for an operation of its own */
    }
    if (sscanf(text, "%" SCNu64 " %" SCNu64, &epoch, &term) != 2) {
        return error_set(err, STATUS_INVALID_ARGUMENT, LEADERSHIP_KEY " is not an epoch and a term");
    }
    uint64_t leader = view_later_leader(epoch, term);
    return leader != 0 ? error_not_leader(err, leader) : STATUS_OK;
}

/* Whether the contract says that calls of the method are taken in a phase other than the usual one. */
static bool taken_while(const struct method *method, enum rpc_phase now)
{
    return (method->taken_while >> now & 1) != 0;
}

#define STATUS_HINT "Run \"covey status\" to see which members answer, and what to do"

/* Names no member, because unauthenticated clients get this error too. */
static int refuse_while_starting(struct error *err)
{
    const bool lacks_leader = daemon_clustered(the_daemon) && daemon_leader_id(the_daemon) == 0 && attach_known_leader() == 0;
    return error_set(err, STATUS_UNAVAILABLE, "LXD daemon setup in progress%s",
                     lacks_leader ? ": this member is waiting for a leader, which needs a majority of the voters. " STATUS_HINT : "");
}

/* Why this phase of the daemon does not take the call; STATUS_OK if it does. */
static int phase_check(const struct method *method, const ProtobufCMessage *request, struct error *err)
{
    switch (daemon_phase()) {
    case DAEMON_STARTING:
        return taken_while(method, RPC_PHASE_STARTING) || config_corrects_listeners(request) ? STATUS_OK : refuse_while_starting(err);
    case DAEMON_BLOCKED:
        return taken_while(method, RPC_PHASE_BLOCKED) || config_corrects_listeners(request) ? STATUS_OK : upgrade_refuse(err);
    case DAEMON_REMOVED:
        return taken_while(method, RPC_PHASE_REMOVED) ? STATUS_OK : error_set(err, STATUS_PERMISSION_DENIED, DAEMON_REMOVED_TEXT);
    case DAEMON_STOPPING:
        return !method->write || taken_while(method, RPC_PHASE_STOPPING) ? STATUS_OK : error_set(err, STATUS_UNAVAILABLE, "LXD is shutting down");
    case DAEMON_READY:
        break;
    }
    return STATUS_OK;
}

/* NO_LEADER tells a client that nothing was done, and that another member may serve it. That does not hold for a call that another member makes as one
 * step of its work, nor for the later steps of a request that a stopping daemon has begun. */
static bool tells_client_to_move(struct rpc_call *call)
{
    const enum daemon_phase phase = daemon_phase();
    return phase != DAEMON_STOPPING && rpc_call_forwarded(call) == 0 && rpc_caller(call)->class != CALLER_MEMBER &&
           str_prefix(rpc_call_method(call)->path, "/covey.v1.");
}

/* Whether this member takes the call at the moment. A call that another member passed on may find a better one: it is told so, and asks again. */
static int gate(struct rpc_call *call, const ProtobufCMessage *request, struct error *err)
{
    int status = phase_check(rpc_call_method(call), request, err);
    if (status == STATUS_OK) {
        return fence(call, err);
    }
    if (status == STATUS_UNAVAILABLE) {
        err->not_leader = rpc_call_forwarded(call) > 0 && rpc_call_method(call)->route == RPC_ROUTE_LEADER;
        if (tells_client_to_move(call)) {
            err->cause = CAUSE_NO_LEADER;
        }
    }
    return status;
}

/* What people write about an object is stored on every replica: one bound for all kinds of objects. */
static int description_check(const ProtobufCMessage *request, struct error *err)
{
    return request == NULL || strlen(codec_get_string(request, "description")) <= DESCRIPTION_BYTES_MAX
               ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Description is longer than %d bytes", DESCRIPTION_BYTES_MAX);
}

static bool is_member(uint64_t id)
{
    const struct view *view = view_get();
    const bool found = view_member_by_id(view, id) != NULL;
    view_unref(view);
    return found;
}

/* Waits until somebody is known to lead: this member (0), or another one's id. `last` is what the member that was asked before said. */
static int wait_leader(struct daemon *daemon, struct rpc_call *call, const struct error *last, uint64_t *leader, struct error *err)
{
    const struct method *method = rpc_call_method(call);
    if (rpc_call_forwarded(call) > 0 && !method->client_streaming && !method->server_streaming && !daemon_leads(daemon)) {
        /* The member that got the call first does the searching and can wait through an election; members that pass it round to each other cannot. */
        return error_not_leader(err, daemon_leader_id(daemon));
    }
    int64_t left = rpc_call_search_left_ms(call), end = time_mono_ms() + (left < LEADER_WAIT_MS ? left : LEADER_WAIT_MS); /* all attempts together */
    uint64_t self = daemon_id(daemon);
    for (unsigned seen = 0; !rpc_call_cancelled(call);) {
        if (daemon_phase() == DAEMON_REMOVED) { /* meanwhile */
            return error_set(err, STATUS_PERMISSION_DENIED, DAEMON_REMOVED_TEXT);
        }
        if (daemon_leads(daemon)) {
            *leader = 0;
            return STATUS_OK;
        }
        uint64_t id = daemon_leader_id(daemon);
        if (id == 0) { /* no replica: hearsay, the newest first */
            id = last != NULL && last->not_leader && last->leader != 0 ? last->leader : attach_known_leader();
        }
        if (id != 0 && id != self && is_member(id)) { /* the last known leader may have been removed since */
            *leader = id;
            return STATUS_OK;
        }
        int64_t rest = end - time_mono_ms();
        if (rest <= 0) {
            break;
        }
        seen = state_wait_change(seen, rest < 50 ? rest : 50);
    }
    return error_because(err, CAUSE_NO_LEADER, STATUS_UNAVAILABLE, "no available leader: the database has no majority of its voters. " STATUS_HINT);
}

/* Clients' calls that a starting daemon takes share one wait, so that they do not report an ordinary start as an outage. */
static int64_t start_wait_end(const struct rpc_call *call)
{
    static _Atomic int64_t shared_ms;
    const struct method *method = rpc_call_method(call);
    int64_t unset = 0, end = time_mono_ms() + START_PATIENCE_MS;
    if (!taken_while(method, RPC_PHASE_STARTING)) {
        return end;
    }
    if (!str_prefix(method->path, "/covey.v1.")) {
        return 0;
    }
    atomic_compare_exchange_strong(&shared_ms, &unset, end);
    return atomic_load(&shared_ms);
}

static void wait_started(struct rpc_call *call)
{
    int64_t left, end = start_wait_end(call);
    for (unsigned seen = 0; daemon_phase() == DAEMON_STARTING && !rpc_call_cancelled(call) && (left = end - time_mono_ms()) > 0;) {
        seen = state_wait_change(seen, left);
    }
}

/* A file for another member: the gateway writes it into a pipe, which spares both processes a call with all of it. */
static void tell_gateway(struct rpc_call *call, const char *passage)
{
    int ends[2];
    bool passed = false;
    if (rpc_call_method(call)->client_streaming && pipe2(ends, O_CLOEXEC) == 0) {
        (void)fcntl(ends[0], F_SETPIPE_SZ, PASSAGE_PIPE_BYTES); /* slower without */
        passed = gateway_socket_pass_pipe(passage, ends[1], true);
        close(ends[1]);
        if (passed) {
            rpc_forward_more(call, ends[0]);
        } else {
            close(ends[0]);
        }
    }
    if (!passed) {
        gateway_socket_no_pipe(passage);
    }
}

/* These need their target only for its unmanaged interfaces, so any member can answer with what the database has. */
static bool answers_for_offline_target(const struct method *method)
{
    return str_eq(method->path, "/covey.v1.Networks/GetNetwork") || str_eq(method->path, "/covey.v1.Networks/ListNetworks");
}

int route_call(void *ud, struct rpc_call *call, const ProtobufCMessage *request, unsigned attempt, const struct error *last, struct rpc_channel **channel,
               struct error *err)
{
    struct daemon *daemon = ud;
    const struct method *method = rpc_call_method(call);
    uint64_t member = 0;
    int status = STATUS_OK;
    *channel = NULL;
    if (attempt == 0 && rpc_call_forwarded(call) == 0 && daemon_phase() == DAEMON_STARTING) {
        wait_started(call);
    }
    if (attempt == 0 && (gate(call, request, err) != STATUS_OK || description_check(request, err) != STATUS_OK)) { /* before anybody is waited for */
        return err->code;
    }
    switch (method->route) {
    case RPC_ROUTE_LOCAL: return STATUS_OK;
    case RPC_ROUTE_TARGET:
        status = target_route(call, request != NULL ? codec_get_string(request, "target") : "", &member, err);
        if (status != STATUS_OK && err->cause == CAUSE_MEMBER_OFFLINE && answers_for_offline_target(method)) {
            *err = (struct error)ERROR_INIT;
            return STATUS_OK;
        }
        break;
    case RPC_ROUTE_HOLDER: status = holder_of(call, request, &member, err); break;
    case RPC_ROUTE_OPERATION:
    case RPC_ROUTE_LEADER:
        if (attempt == 0 && method->may_remove_self) {
            leave_after_answer(call);
        }
        if (method->own_operations && request != NULL && op_is_local(codec_get_string(request, "id"))) {
            return STATUS_OK;
        }
        status = wait_leader(daemon, call, last, &member, err);
        break;
    }
    if (status != STATUS_OK || member == 0 || member == daemon_id(daemon)) {
        return status;
    }
    /* Every stream to a holder carries files or archives, except that of a command. */
    const bool carries_files = (method->server_streaming || method->client_streaming) && method->route == RPC_ROUTE_HOLDER && !str_eq(method->name, "RunCommand");
    *channel = carries_files ? member_bulk_channel(daemon, member, err) : member_channel(daemon, member, err);
    const char *passage = method->route == RPC_ROUTE_HOLDER && rpc_call_forwarded(call) == 0 ? rpc_metadata(call, PASSAGE_KEY) : NULL;
    if (passage != NULL && *channel != NULL) {
        tell_gateway(call, passage);
    }
    return *channel != NULL ? STATUS_OK : (int)err->code;
}

struct rpc_channel *route_now(void *ud, struct rpc_call *call)
{
    struct daemon *daemon = ud;
    if (daemon_phase() != DAEMON_READY || daemon_leads(daemon) || rpc_call_forwarded(call) > 0) { /* route_call() asks gate(), and tells who passed the call on */
        return NULL;
    }
    uint64_t leader = daemon_leader_id(daemon);
    leader = leader != 0 ? leader : attach_known_leader();
    /* Operations of this member alone are told apart by their id, which only route_call() can read. */
    if (leader == 0 || leader == daemon_id(daemon) || rpc_call_method(call)->own_operations) {
        return NULL;
    }
    return member_channel(daemon, leader, ERROR_IGNORED);
}

bool here_now(void *ud, struct rpc_call *call, const ProtobufCMessage *request)
{
    const int route = (int)rpc_call_method(call)->route;
    return daemon_phase() == DAEMON_READY && (route == RPC_ROUTE_LOCAL || (route == RPC_ROUTE_LEADER && daemon_leads(ud))) &&
           description_check(request, ERROR_IGNORED) == STATUS_OK;
}

struct confirming {
    struct rpc_call *call;
    void (*done)(struct rpc_call *call, bool confirmed);
};

static void on_confirmed(void *ud, int status, const struct error *err)
{
    struct confirming confirming = *(struct confirming *)ud;
    free(ud);
    confirming.done(confirming.call, status == STATUS_OK);
}

static int confirm_leader(struct raft_node *raft, void *ud, struct error *err)
{
    raft_node_confirm_leader(raft, on_confirmed, ud);
    return STATUS_OK;
}

bool confirm_call(void *ud, struct rpc_call *call, void (*done)(struct rpc_call *call, bool confirmed))
{
    if (!daemon_leads(ud)) {
        return false;
    }
    struct confirming *confirming = xmalloc(sizeof *confirming);
    *confirming = (struct confirming){call, done};
    if (state_with_raft(ud, confirm_leader, confirming, ERROR_IGNORED) != STATUS_OK) {
        free(confirming);
        return false;
    }
    return true;
}

int admit_call(void *ud, struct rpc_call *call, struct error *err)
{
    db_thread_confirmed(rpc_call_confirmed(call));
    int status = gate(call, rpc_call_request(call), err);
    if (status == STATUS_OK) {
        status = request_mask_apply(call, err);
    }
    if (status == STATUS_OK) {
        stop_count(call);
        request_spelling_normalize(call);
    }
    return status;
}
