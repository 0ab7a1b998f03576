/* The plan of a rolling reboot, and the request for one. Runs on the leader; reboot_run.c has the operation. */
#include "site.h"

#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/model/refusals.h"

#define CONFIRMATION "reboot-hosts"

enum { TIMEOUT_S = 900, TIMEOUT_S_MAX = 24 * 3600 };

/* The leader changes only once, and the client can follow the operation for as long as possible. */
enum reboot_rank { RANK_OTHER, RANK_LEADER, RANK_ASKED };

struct reboot_choice {
    char **names; /* none means all */
    size_t count;
};

static enum reboot_rank rank_of(const struct site_host *host, const struct rpc_call *call)
{
    if (host->member == member_asked(call)) {
        return RANK_ASKED;
    }
    return host->member == daemon_id(the_daemon) ? RANK_LEADER : RANK_OTHER;
}

static bool is_chosen(struct reboot_choice choice, const char *name)
{
    for (size_t i = 0; i < choice.count; i++) {
        if (str_eq(choice.names[i], name)) {
            return true;
        }
    }
    return choice.count == 0;
}

static int check_names(struct reboot_choice choice, const struct site_hosts *all, struct error *err)
{
    for (size_t i = 0; i < choice.count; i++) {
        bool found = false;
        for (size_t k = 0; k < all->count; k++) {
            found = found || str_eq(all->items[k].name, choice.names[i]);
        }
        if (!found) {
            return error_invalid(err, "members", "Invalid members: \"%.64s\" is not a cluster member", choice.names[i]);
        }
    }
    return STATUS_OK;
}

/* `ud` is the ID of the operation that is being created, or "". */
static int check_idle(struct sql *sql, void *ud, struct error *err)
{
    int64_t others = 0;
    if (sql_get_int(sql, &others, err, "SELECT count(*) FROM operations WHERE type = ?1 AND status < ?2 AND uuid <> ?3",
                    "iis", (int64_t)KIND_CLUSTER_REBOOT, (int64_t)OP_SUCCESS, (const char *)ud) != STATUS_OK) {
        return (int)err->code;
    }
    if (others == 0) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION, "The hosts are already being rebooted");
    return error_advise(err, REMEDY(OPERATION_LIST), "see {}");
}

/* All members must be in contact. Those that reboot or handle the request must also pass host_power_check(). */
static int check_host(const struct site_host *host, bool takes_part, struct error *err)
{
    if (host->power == NULL || (takes_part && host->problem.code != STATUS_OK)) {
        *err = host->problem;
        return error_prefix(err, "No host is rebooted because of %s", host->name);
    }
    return host->power->leaving ? error_set(err, STATUS_FAILED_PRECONDITION,
                                            "No host is rebooted, because %s is shutting down", host->name)
                                : STATUS_OK;
}

static int choose_hosts(struct rpc_call *call, struct reboot_choice choice, struct site_hosts *out, struct error *err)
{
    const struct site_hosts all = site__survey(rpc_arena(call));
    if (all.count == 1) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "A rolling reboot needs a cluster of at least two members; run \"reboot\" on this host");
    }
    if (check_names(choice, &all, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, check_idle, (void *)"", NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct site_hosts){.items = arena_alloc(rpc_arena(call), all.count * sizeof *out->items)};
    for (enum reboot_rank rank = RANK_OTHER; rank <= RANK_ASKED; rank++) {
        for (const struct site_host *host = all.items; host < all.items + all.count; host++) {
            if (rank_of(host, call) != rank) {
                continue;
            }
            const bool reboots = is_chosen(choice, host->name);
            if (check_host(host, reboots || rank != RANK_OTHER, err) != STATUS_OK) {
                return (int)err->code;
            }
            if (reboots) {
                out->items[out->count++] = *host;
            }
        }
    }
    return STATUS_OK;
}

static int plan_host(const struct site_host *host, Covey__V1__HostReboot *out, struct arena *arena, struct error *err)
{
    Covey__V1__GetMemberStatePlanRequest request = COVEY__V1__GET_MEMBER_STATE_PLAN_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    covey__v1__host_reboot__init(out);
    out->name = host->name;
    out->newer_kernel = host->power->newer_kernel;
    out->evacuated = host->evacuated;
    if (host->evacuated) {
        return STATUS_OK;
    }
    request.name = host->name;
    request.action = (char *)"evacuate";
    if (ask_cluster(NULL, "covey.v1.Cluster", "GetMemberStatePlan", &request.base, &answer, arena, err) != STATUS_OK) {
        return error_prefix(err, "%s cannot be evacuated", host->name);
    }
    out->instances = ((Covey__V1__MemberStatePlan *)answer)->instances;
    out->n_instances = ((Covey__V1__MemberStatePlan *)answer)->n_instances;
    return STATUS_OK;
}

int site__get_reboot_plan(struct rpc_call *call, const Covey__V1__GetRebootPlanRequest *request,
                          Covey__V1__RebootPlan **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct site_hosts hosts = {0};
    if (choose_hosts(call, (struct reboot_choice){request->members, request->n_members}, &hosts, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__RebootPlan *plan = arena_alloc(arena, sizeof *plan);
    covey__v1__reboot_plan__init(plan);
    plan->hosts = arena_alloc(arena, hosts.count * sizeof(void *));
    plan->n_hosts = hosts.count;
    for (size_t i = 0; i < hosts.count; i++) {
        plan->hosts[i] = arena_alloc(arena, sizeof *plan->hosts[i]);
        if (plan_host(&hosts.items[i], plan->hosts[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *response = plan;
    return STATUS_OK;
}

static int prepare_reboot(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    if (check_idle(sql, (void *)uuid, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM cluster_reboots WHERE true", "") != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "INSERT INTO cluster_reboots (operation) VALUES (?1)", "s", uuid);
}

int site__reboot_cluster(struct rpc_call *call, const Covey__V1__RebootClusterRequest *request,
                         Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct site_hosts hosts = {0};
    struct op_spec spec = {.kind = &site__reboot_kind, .prepare = prepare_reboot};
    if (request->timeout < 0 || request->timeout > TIMEOUT_S_MAX) {
        return error_invalid(err, "timeout", "Invalid timeout: it must be between 0 and %d seconds", TIMEOUT_S_MAX);
    }
    if (!str_eq(request->confirm, CONFIRMATION)) {
        return error_invalid(err, "confirm", "This reboots the hosts, so \"confirm\" must be \"" CONFIRMATION "\"");
    }
    const int checks = choose_hosts(call, (struct reboot_choice){request->members, request->n_members}, &hosts, err);
    spec.request = &site__list(&hosts, request->timeout != 0 ? request->timeout : TIMEOUT_S, rpc_arena(call))->base;
    return op_create_checked(call, &spec, checks, response, err);
}
