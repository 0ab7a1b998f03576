/* The request for a shutdown of all hosts, on the member that receives it. It is no operation: it must work without a
 * leader, and no leader may resume it after the next boot. */
#include "site.h"

#include "host_power.h"
#include "server/cluster/members.h"

#define CONFIRMATION "power-off-hosts"

enum {
    TIMEOUT_S = 300,
    TIMEOUT_S_MAX = 1200, /* covey-shutdown.service ends after 1320 s */
};

/* If failover cannot be suspended, only this host remains without a problem. An empty list changes nothing. */
static void suspend_or_exclude_others(struct site_hosts *hosts, const HostList *list, struct arena *arena)
{
    struct error why = ERROR_INIT;
    const uint64_t self = daemon_id(the_daemon);
    if (hosts->count == 1 || site__call(self, "SuspendFailover", &list->base, NULL, arena, &why) == STATUS_OK) {
        return;
    }
    const char *reason = why.text;
    if (why.code == STATUS_UNAVAILABLE || why.code == STATUS_DEADLINE_EXCEEDED) {
        reason = "No leader with a quorum answers";
    }
    for (struct site_host *host = hosts->items; host < hosts->items + hosts->count; host++) {
        if (host->member != self && host->problem.code == STATUS_OK) {
            error_set(&host->problem, STATUS_UNAVAILABLE, "%s, so run the command on that host too", reason);
        }
    }
}

static Covey__V1__ClusterShutdown *render(const struct site_hosts *hosts, struct arena *arena)
{
    Covey__V1__ClusterShutdown *out = arena_alloc(arena, sizeof *out);
    covey__v1__cluster_shutdown__init(out);
    out->hosts = arena_alloc(arena, hosts->count * sizeof(void *));
    for (struct site_host *host = hosts->items; host < hosts->items + hosts->count; host++) {
        Covey__V1__HostShutdown *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__host_shutdown__init(entry);
        entry->name = host->name;
        entry->powers_off = host->problem.code == STATUS_OK;
        entry->why = host->problem.text;
        out->hosts[out->n_hosts++] = entry;
    }
    return out;
}

int site__get_shutdown_plan(struct rpc_call *call, const Covey__V1__GetShutdownPlanRequest *request,
                            Covey__V1__ClusterShutdown **response, struct error *err, void *ud)
{
    static const HostList none = COVEY__INTERNAL__V1__HOST_LIST__INIT;
    if (host_power_check(err) != STATUS_OK) {
        return (int)err->code;
    }
    struct site_hosts hosts = site__survey(rpc_arena(call));
    suspend_or_exclude_others(&hosts, &none, rpc_arena(call));
    *response = render(&hosts, rpc_arena(call));
    return STATUS_OK;
}

struct invitation {
    struct site_hosts hosts;
    JoinShutdownRequest request;
};

static void invite_host(void *ud, size_t index, struct arena *arena)
{
    const struct invitation *in = ud;
    struct site_host *host = &in->hosts.items[index];
    if (host->problem.code == STATUS_OK && host->member != daemon_id(the_daemon) &&
        site__call(host->member, "JoinShutdown", &in->request.base, NULL, arena, &host->problem) != STATUS_OK) {
        error_prefix(&host->problem, "The host has not confirmed its shutdown");
    }
    if (host->problem.code != STATUS_OK) {
        log_warn("site.shutdown", "member=%s error=\"%s\"", host->name, host->problem.text);
    }
}

/* Each host of a UPS may send the request. A later one reports the first one's hosts, which may be off already. */
static void report_earlier(struct site_hosts *hosts, const HostList *earlier)
{
    for (struct site_host *host = hosts->items; host < hosts->items + hosts->count; host++) {
        error_set(&host->problem, STATUS_FAILED_PRECONDITION, "The shutdown has already begun without that host");
        for (size_t i = 0; i < earlier->n_hosts; i++) {
            if (earlier->hosts[i]->member == host->member) {
                host->problem = (struct error)ERROR_INIT;
            }
        }
    }
}

static int begin(struct site_hosts *hosts, int64_t timeout_s, struct arena *arena, struct error *err)
{
    struct invitation invitation = {*hosts, COVEY__INTERNAL__V1__JOIN_SHUTDOWN_REQUEST__INIT};
    suspend_or_exclude_others(hosts, site__list(hosts, timeout_s, arena), arena);
    invitation.request.list = site__list(hosts, timeout_s, arena);
    members_each(hosts->count, invite_host, &invitation);
    if (site__begin_shutdown(invitation.request.list, err) != STATUS_OK) {
        return error_prefix(err, "This host does not shut down, although others may");
    }
    return STATUS_OK;
}

int site__shut_down_cluster(struct rpc_call *call, const Covey__V1__ShutDownClusterRequest *request,
                            Covey__V1__ClusterShutdown **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    if (request->timeout < 0 || request->timeout > TIMEOUT_S_MAX) {
        return error_invalid(err, "timeout", "Invalid timeout: it must be between 0 and %d seconds", TIMEOUT_S_MAX);
    }
    if (!str_eq(request->confirm, CONFIRMATION)) {
        return error_invalid(err, "confirm", "This powers off all hosts, so \"confirm\" must be \"" CONFIRMATION "\"");
    }
    if (host_power_check(err) != STATUS_OK) {
        return (int)err->code;
    }
    struct site_hosts hosts = site__survey(arena);
    const HostList *earlier = site__shutdown_hosts();
    if (earlier != NULL) {
        report_earlier(&hosts, earlier);
    } else if (begin(&hosts, request->timeout != 0 ? request->timeout : TIMEOUT_S, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = render(&hosts, arena);
    return STATUS_OK;
}
