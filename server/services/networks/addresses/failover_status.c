/* Combines the members' reports on failover addresses, for the API and for the leader's conditions. Also tells this
 * member's agent its standing in the cluster. See failover_addresses.h. */
#include "failover_addresses.h"

#include "assigned_addresses.h"
#include "covey/v1/network_failover.rpc.h"
#include "server/agent/network/failover/failover.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"

#include <jansson.h>
#include <stdatomic.h>
#include <stdcountof.h>

enum { REPORT_TIMEOUT_MS = 2000, CHECK_MS = 3000 };

typedef Covey__Internal__V1__FailoverReport Report;
typedef Covey__V1__NetworkFailoverAddress Address;

struct survey {
    struct arena *arena;
    const char *project, *network; /* NULL for all networks */
    const struct caller *caller;
    struct stored_failover_address *addresses;
    size_t count;
    const struct view *view;
    struct agent_report_failover_addresses_question *questions; /* one for each member of the view */
};

struct address_status {
    Address message;
    size_t reporting; /* the members that know the address */
    const char *foreign_hwaddr, *failure;
};

static int read_addresses(struct sql *sql, void *ud, struct error *err)
{
    struct survey *survey = ud;
    struct stored_network network = {0};
    struct listener_view view = {0};
    if (survey->network != NULL &&
        (network_load_visible(sql, survey->project, survey->network, &network, survey->arena, err) != STATUS_OK ||
         listener_view_load(sql, survey->caller, survey->project, &network, &view, survey->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (failover_addresses_load(sql, survey->arena, &survey->addresses, &survey->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t kept = 0;
    for (size_t i = 0; i < survey->count; i++) {
        if (survey->network == NULL ||
            (network.project_id == HOST_NETWORKS_PROJECT_ID && str_eq(survey->addresses[i].network, survey->network) &&
             listener_view_shows(&view, survey->addresses[i].address))) {
            survey->addresses[kept++] = survey->addresses[i];
        }
    }
    survey->count = kept;
    return STATUS_OK;
}

/* After success, the caller releases the view. */
static int take_survey(struct survey *survey, struct error *err)
{
    static const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_addresses, survey, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    survey->view = view_get();
    const size_t members = survey->view->message->n_members;
    survey->questions = arena_alloc(survey->arena, (members + 1) * sizeof *survey->questions);
    for (size_t i = 0; i < members; i++) {
        survey->questions[i].member = survey->view->message->members[i]->id;
        survey->questions[i].request = &request;
    }
    if (survey->count > 0) {
        agent_report_failover_addresses_each(to_agents(survey->arena, REPORT_TIMEOUT_MS), survey->questions, members);
    }
    return STATUS_OK;
}

static const Report *find_report(const Covey__Internal__V1__FailoverReports *answer, const char *address)
{
    for (size_t i = 0; answer != NULL && i < answer->n_reports; i++) {
        if (str_eq(answer->reports[i]->address, address)) {
            return answer->reports[i];
        }
    }
    return NULL;
}

static void add_name(char ***names, size_t *count, const char *name, struct arena *arena)
{
    *names = arena_grow(arena, (void *)*names, *count, sizeof **names);
    (*names)[(*count)++] = arena_strdup(arena, name);
}

static struct address_status *find_status(const struct survey *survey, const struct stored_failover_address *stored)
{
    struct address_status *status = arena_alloc(survey->arena, sizeof *status);
    Address *out = &status->message;
    const Covey__Internal__V1__ViewMember *heard = NULL;
    covey__v1__network_failover_address__init(out);
    out->listen_address = (char *)stored->address;
    out->type = (char *)stored->type;
    for (size_t i = 0; i < survey->view->message->n_members; i++) {
        const char *name = survey->view->message->members[i]->name;
        const Report *report = find_report(survey->questions[i].answer, stored->address);
        if (report == NULL) {
            continue;
        }
        status->reporting++;
        if (report->holds) {
            add_name(&out->holders, &out->n_holders, name, survey->arena);
        } else if (report->stands_by) {
            add_name(&out->standbys, &out->n_standbys, name, survey->arena);
        }
        heard = report->holder != 0 ? view_member_by_id(survey->view, report->holder) : heard;
        status->foreign_hwaddr = *report->foreign_hwaddr != '\0' ? report->foreign_hwaddr : status->foreign_hwaddr;
        if (*report->error != '\0' && status->failure == NULL) {
            status->failure = arena_printf(survey->arena, "%s: %s", name, report->error);
        }
    }
    if (out->n_holders == 0 && heard != NULL) { /* Its kernel answers while its daemon is down. */
        add_name(&out->holders, &out->n_holders, heard->name, survey->arena);
    }
    return status;
}

static int list_addresses(struct rpc_call *call, const Covey__V1__ListNetworkFailoverAddressesRequest *request,
                          Covey__V1__ListNetworkFailoverAddressesResponse **response, struct error *err, void *ud)
{
    struct survey survey = {.arena = rpc_arena(call),
                            .project = project_or_default(request->project),
                            .network = request->network,
                            .caller = rpc_caller(call)};
    if (take_survey(&survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListNetworkFailoverAddressesResponse *out = *response = arena_alloc(survey.arena, sizeof *out);
    covey__v1__list_network_failover_addresses_response__init(out);
    out->addresses = arena_alloc(survey.arena, (survey.count + 1) * sizeof(void *));
    for (size_t i = 0; i < survey.count; i++) {
        out->addresses[out->n_addresses++] = &find_status(&survey, &survey.addresses[i])->message;
    }
    view_unref(survey.view);
    return STATUS_OK;
}

/* ---- conditions ---- */

/* A member that does not report is offline or still starting. Only with `strict` does it count as no standby. */
static bool describe_fault(const struct survey *survey, const struct address_status *status, bool strict,
                           struct condition *out)
{
    const Address *address = &status->message;
    const size_t members = survey->view->message->n_members;
    const char *fault = NULL;
    if (status->foreign_hwaddr != NULL || status->failure != NULL) { /* no absent member explains these */
        out->culprit = culprit_network(NULL, out->name != NULL ? out->name : "", "", survey->arena);
    }
    if (status->foreign_hwaddr != NULL) {
        fault = arena_printf(survey->arena, "is used by the host with MAC address %s, which is not a member",
                             status->foreign_hwaddr);
        out->advice = PLAIN_ADVICE("Give that host another address, and exclude this one from the LAN's DHCP range.");
    } else if (status->failure != NULL) {
        fault = arena_printf(survey->arena, "has a fault on %s", status->failure);
        out->advice = PLAIN_ADVICE("Remove the cause on that host; its daemon tries again automatically.");
    } else if (address->n_holders == 0) {
        fault = "is not held by any member";
    } else if (address->n_holders > 1) {
        fault = arena_printf(survey->arena, "is held by both %s and %s", address->holders[0], address->holders[1]);
        out->advice = PLAIN_ADVICE("Make the LAN pass ARP and neighbor discovery between the members.");
    } else if (address->n_standbys == 0 && members > 1 && (strict || status->reporting == members)) {
        fault = arena_printf(survey->arena, "is held by %s, and no other member can take it over", address->holders[0]);
    } else {
        return false;
    }
    out->cause = arena_printf(survey->arena, "The failover address %s %s", address->listen_address, fault);
    return true;
}

int failover_addresses_list_risks(struct arena *arena, const char ***out, size_t *count, struct error *err)
{
    struct survey survey = {.arena = arena};
    if (take_survey(&survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (const char **)arena_alloc(arena, (survey.count + 1) * sizeof **out);
    *count = 0;
    for (size_t i = 0; i < survey.count; i++) {
        struct condition risk = {0};
        if (describe_fault(&survey, find_status(&survey, &survey.addresses[i]), true, &risk)) {
            (*out)[(*count)++] = risk.cause;
        }
    }
    view_unref(survey.view);
    return STATUS_OK;
}

static json_t *suspected;      /* the causes that the last check has found; only the job uses it */
static atomic_bool has_faults; /* whether there were any */
static atomic_uint_fast64_t checked_term;

/* A fault counts when two checks in a row find it, because the reports of a failover in progress disagree. */
static void check_addresses(void)
{
    struct arena arena;
    arena_init(&arena);
    struct survey survey = {.arena = &arena};
    struct error err = ERROR_INIT;
    if (take_survey(&survey, &err) != STATUS_OK) {
        scheduler_fail(&err);
    } else {
        struct condition *conditions = arena_alloc(&arena, (survey.count + 1) * sizeof *conditions);
        json_t *found = json_object();
        size_t count = 0;
        for (size_t i = 0; i < survey.count; i++) {
            conditions[count] = (struct condition){.kind = WARNING_FAILOVER_ADDRESS,
                                                   .object = CONDITION_NETWORK,
                                                   .name = survey.addresses[i].network,
                                                   .part = survey.addresses[i].address,
                                                   .by_leader = true};
            if (describe_fault(&survey, find_status(&survey, &survey.addresses[i]), false, &conditions[count])) {
                json_object_set_new(found, conditions[count].cause, json_true());
                count += json_object_get(suspected, conditions[count].cause) != NULL;
            }
        }
        conditions_replace_so_far(WARNING_FAILOVER_ADDRESS, conditions, count, count >= json_object_size(found));
        atomic_store(&checked_term, daemon_leading_term(the_daemon));
        atomic_store(&has_faults, json_object_size(found) > 0);
        json_decref(suspected);
        suspected = found;
        view_unref(survey.view);
    }
    arena_clear(&arena);
}

/* The leader's own agent has the rules too, so a cluster without failover addresses does no work. */
static bool check_is_due(int64_t elapsed_ms)
{
    return elapsed_ms >= CHECK_MS && (host_failover_is_used() || atomic_load(&has_faults) ||
                                      atomic_load(&checked_term) != daemon_leading_term(the_daemon));
}

static void read_standing(struct failover_standing *out)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *own = view_member_by_id(view, daemon_id(the_daemon));
    const bool spare = own != NULL && own->raft_role == ROLE_SPARE;
    out->evacuated = own != NULL && own->state == MEMBER_EVACUATED;
    view_unref(view);
    out->has_leader = daemon_leader_id(the_daemon) != 0 || (spare && attach_known_leader() != 0);
    out->offline_ms = config_int("cluster.offline_threshold") * 1000;
}

void failover_addresses_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkFailoverAddresses, ListNetworkFailoverAddresses, list_addresses)};
    static const struct scheduler_job job = {.name = "failover check", .is_due = check_is_due, .run = check_addresses};
    rpc_bind("covey.v1.NetworkFailoverAddresses", bindings, countof(bindings), NULL);
    scheduler_add(&job);
    host_failover_watch_standing(read_standing);
}
