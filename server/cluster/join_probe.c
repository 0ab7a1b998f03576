/* See join_probe.h. */
#include "join_probe.h"

#include "covey/internal/v1/reachability.rpc.h"
#include "proto/core/hint.h"
#include "reachability.h"
#include "server/agent/network/firewall/firewall_advice.h"
#include "server/agent/system/tcp_probe.h"
#include "server/core/base/keys.h"
#include <stdcountof.h>
#include <string.h>

#define SERVICE "covey.internal.v1.Reachability"

typedef Covey__Internal__V1__ProbePortRequest ProbePortRequest;
typedef Covey__Internal__V1__ProbePortResponse ProbePortResponse;
typedef Covey__Internal__V1__ProbeJoinerResponse ProbeJoinerResponse;
typedef Covey__Internal__V1__JoinerProbe JoinerProbe;

enum {
    ANSWER_MS = TCP_PROBE_MS + 1500, /* a member that takes longer is left out */
    FAILURE_BYTES = 128,
};

/* ---- the members' side ---- */

static int check_address(const char *address, struct error *err)
{
    char canonical[ADDRESS_MAX];
    if (address_canonical(address, canonical, sizeof canonical, ERROR_IGNORED) != STATUS_OK ||
        !str_eq(canonical, address) || address_wildcard(address)) {
        return error_invalid(err, "address", "The address must have a host and a port");
    }
    return STATUS_OK;
}

static int probe_port(struct rpc_call *call, const ProbePortRequest *request, ProbePortResponse **response,
                      struct error *err, void *ud)
{
    struct tcp_probe probe = {.address = request->address};
    if (check_address(request->address, err) != STATUS_OK) {
        return (int)err->code;
    }
    tcp_probe_each(&probe, 1, NULL);
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__probe_port_response__init(*response);
    (*response)->connected = probe.outcome == TCP_PROBE_CONNECTED;
    (*response)->failure = (char *)(probe.failure != NULL ? probe.failure : "");
    return STATUS_OK;
}

struct question {
    const Covey__Internal__V1__ViewMember *member;
    const ProbePortRequest *request;
    bool answered;
    char failure[FAILURE_BYTES];
};

static void ask_member(void *ud, size_t index, struct arena *arena)
{
    struct question *question = (struct question *)ud + index;
    const struct rpc_options options = {.timeout_ms = ANSWER_MS};
    ProtobufCMessage *answer = NULL;
    const char *failure = NULL;
    if (question->member->id == daemon_id(the_daemon)) { /* without a time limit, so that one result is certain */
        struct tcp_probe probe = {.address = question->request->address};
        tcp_probe_each(&probe, 1, NULL);
        failure = probe.failure;
    } else {
        struct rpc_channel *channel = member_channel(the_daemon, question->member->id, ERROR_IGNORED);
        const int status = channel == NULL ? STATUS_NOT_FOUND
                                           : rpc_unary(channel, SERVICE, "ProbePort", &question->request->base, &answer,
                                                       arena, &options, ERROR_IGNORED);
        rpc_channel_unref(channel);
        if (status != STATUS_OK) {
            return;
        }
        failure = ((const ProbePortResponse *)answer)->failure;
    }
    question->answered = true;
    (void)snprintf(question->failure, sizeof question->failure, "%s", failure != NULL ? failure : ""); /* may be cut */
}

static bool takes_part(const Covey__Internal__V1__ViewMember *member)
{
    if (member->id == daemon_id(the_daemon)) {
        return true;
    }
    return (member->raft_role == ROLE_VOTER || member->raft_role == ROLE_STANDBY) && member_connected(member->id) &&
           !member_missed_probe(member->id);
}

static int probe_joiner(struct rpc_call *call, const ProbePortRequest *request, ProbeJoinerResponse **response,
                        struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    if (check_address(request->address, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct view *view = view_get();
    struct question *questions = NULL;
    size_t count = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (takes_part(view->message->members[i])) {
            questions = arena_grow(arena, questions, count, sizeof *questions);
            questions[count++] = (struct question){.member = view->message->members[i], .request = request};
        }
    }
    members_each(count, ask_member, questions);
    ProbeJoinerResponse *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__probe_joiner_response__init(out);
    out->members = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        if (questions[i].answered) {
            JoinerProbe *one = arena_alloc(arena, sizeof *one);
            covey__internal__v1__joiner_probe__init(one);
            one->member = arena_strdup(arena, questions[i].member->name);
            one->address = arena_strdup(arena, questions[i].member->address);
            one->failure = questions[i].failure;
            out->members[out->n_members++] = one;
        }
    }
    view_unref(view);
    *response = out;
    return STATUS_OK;
}

void join_probe_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Reachability, ProbeJoiner, probe_joiner),
        RPC_METHOD(Internal_Reachability, ProbePort, probe_port),
    };
    rpc_bind(SERVICE, bindings, countof(bindings), NULL);
}

/* ---- the joiner's side ---- */

static const char *port_of(const char *address)
{
    const char *colon = strrchr(address, ':');
    return colon != NULL ? colon + 1 : address;
}

/* Names this host's firewall and the commands that open it, or returns "" if that firewall is not the cause. */
static const char *advise_firewall(struct join *join)
{
    const char *host = join->address + (join->address[0] == '[');
    host = arena_strndup(&join->arena, host, strcspn(host, host != join->address ? "]" : ":"));
    int64_t port = 0;
    if (parse_i64(port_of(join->address), 1, UINT16_MAX, &port) != 0) {
        return "";
    }
    const struct firewall_needs needs = {.address = ip_valid(host) ? host : NULL, .member_port = (int)port};
    return firewall_advice_text(&needs, &join->arena);
}

static int refuse_inbound(struct join *join, const JoinerProbe *probe, struct error *err)
{
    const char *advice = advise_firewall(join);
    error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member %s cannot connect to this server at %s (%s)",
              probe->member, join->address, probe->failure);
    return error_hint(err, "open TCP port %s on this server for the members, or use an address that they can reach%s%s",
                      port_of(join->address), advice[0] != '\0' ? ". " : "", advice);
}

static bool cluster_connects(struct daemon *daemon, struct join *join, char *address)
{
    ProbePortRequest request = COVEY__INTERNAL__V1__PROBE_PORT_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.address = address;
    return join__call(daemon, join, SERVICE, "ProbePort", &request.base, &answer, JOIN_CALL_MS, ERROR_IGNORED) ==
               STATUS_OK &&
           ((const ProbePortResponse *)answer)->connected;
}

/* The member may just have stopped. The way to it is blocked only if the cluster connects between two failures. */
static int confirm_outbound(struct daemon *daemon, struct join *join, const JoinerProbe *member, struct error *err)
{
    struct tcp_probe probe = {.address = member->address};
    if (!cluster_connects(daemon, join, member->address)) {
        return STATUS_OK;
    }
    tcp_probe_each(&probe, 1, NULL);
    if (probe.failure == NULL || !cluster_connects(daemon, join, member->address)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "This server cannot connect to cluster member %s at %s (%s)",
              member->member, member->address, probe.failure);
    return error_hint(err, "open TCP port %s on %s for this server", port_of(member->address), member->member);
}

static int check_outbound(struct daemon *daemon, struct join *join, const ProbeJoinerResponse *cluster,
                          struct error *err)
{
    struct tcp_probe *probes = arena_alloc(&join->arena, (cluster->n_members + 1) * sizeof *probes);
    for (size_t i = 0; i < cluster->n_members; i++) {
        probes[i] = (struct tcp_probe){.address = cluster->members[i]->address};
    }
    tcp_probe_each(probes, cluster->n_members, NULL);
    for (size_t i = 0; i < cluster->n_members; i++) {
        if (probes[i].failure != NULL && confirm_outbound(daemon, join, cluster->members[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int join__probe(struct daemon *daemon, struct join *join, struct error *err)
{
    ProbePortRequest request = COVEY__INTERNAL__V1__PROBE_PORT_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct error why = ERROR_INIT;
    request.address = join->address;
    const int status = join__call(daemon, join, SERVICE, "ProbeJoiner", &request.base, &answer, JOIN_STEP_MS, &why);
    if (status == STATUS_PERMISSION_DENIED) {
        return STATUS_OK; /* Accept explains the lack of trust */
    }
    if (status != STATUS_OK) {
        *err = why;
        return error_prefix(err, "Failed request to add member");
    }
    const ProbeJoinerResponse *cluster = (const ProbeJoinerResponse *)answer;
    for (size_t i = 0; i < cluster->n_members; i++) {
        if (!str_empty(cluster->members[i]->failure)) {
            return refuse_inbound(join, cluster->members[i], err);
        }
    }
    return check_outbound(daemon, join, cluster, err);
}
