/* Binds covey.v1.Site and its internal parts. */
#include "site.h"

#include "host_power.h"
#include "server/cluster/noun.h"
#include <stdcountof.h>

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding api[] = {
        RPC_METHOD(Api_Site, GetShutdownPlan, site__get_shutdown_plan),
        RPC_METHOD(Api_Site, ShutDownCluster, site__shut_down_cluster),
        RPC_METHOD(Api_Site, ResumeFailover, site__resume_failover),
        RPC_METHOD(Api_Site, GetRebootPlan, site__get_reboot_plan),
        RPC_METHOD(Api_Site, RebootCluster, site__reboot_cluster),
    };
    static const struct rpc_binding parts[] = {
        RPC_METHOD(Internal_SiteHosts, InspectHost, host_power__inspect),
        RPC_METHOD(Internal_SiteHosts, RebootHost, host_power__reboot),
        RPC_METHOD(Internal_SiteHosts, JoinShutdown, site__join_shutdown),
        RPC_METHOD(Internal_SiteHosts, SuspendFailover, site__suspend_failover),
    };
    rpc_bind("covey.v1.Site", api, countof(api), NULL);
    rpc_bind(SITE_HOSTS, parts, countof(parts), NULL);
    op_register(&site__reboot_kind);
}

const struct noun site_noun = {.bind = bind_methods, .tick = site__watch_suspensions};
