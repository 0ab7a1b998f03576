/* The handlers of covey.internal.v1.OvnAgent, and the repetition of what has failed. */
#include "ovn_private.h"

#include "covey/internal/v1/ovn.rpc.h"
#include "proto/rpc/rpc.h"

#include <stdcountof.h>
#include <sys/socket.h>

enum {
    REPAIR_PAUSE_MS = 5 * 1000,
    ETHERNET_MTU = 1500,
    /* The inner Ethernet header, Geneve with OVN's option, UDP, and the outer IP header. */
    GENEVE_IPV4_BYTES = 58,
    GENEVE_IPV6_BYTES = 78,
};

/* ---- repairs ---- */

void ovn__repair_later(struct host *host)
{
    host->networks->ovn_repair_due_ms = time_mono_ms() + REPAIR_PAUSE_MS;
    networks__wake_watcher(host->networks);
}

int64_t ovn__repair(struct host *host)
{
    struct networks *all = host->networks;
    struct error uplinks = ERROR_INIT;
    struct error ports = ERROR_INIT;
    int64_t due_ms = all->ovn_repair_due_ms;
    if (all->down || due_ms == OVN_REPAIR_NEVER) {
        return -1;
    }
    const int64_t left_ms = due_ms - time_mono_ms();
    if (left_ms > 0 || !atomic_compare_exchange_strong(&all->ovn_repair_due_ms, &due_ms, OVN_REPAIR_NEVER)) {
        return left_ms > 0 ? left_ms : 0;
    }
    ovn__apply_uplinks(host, &uplinks);
    if (ovn__remove_stale_ports(host, &ports) != STATUS_OK) {
        ovn__repair_later(host);
    }
    const struct error *failure = uplinks.code != STATUS_OK ? &uplinks : &ports;
    if (failure->code != STATUS_OK && !all->ovn_failing) {
        log_warn("network.ovn", "text=\"%s\"", failure->text);
    }
    all->ovn_failing = failure->code != STATUS_OK;
    return -1; /* ovn__repair_later() has woken the watcher if anything failed. */
}

/* ---- handlers ---- */

static int describe_chassis(const struct local_switch *sw, const char *integration_bridge, struct arena *arena,
                            Covey__Internal__V1__OvnChassis *out, struct error *err)
{
    char first[SUBNET_TEXT_MAX] = "";
    const char *addresses = ovsdb_map_get(sw->external_ids, "ovn-encap-ip");
    struct subnet address = {0};
    if (config__next_item(&addresses, first, sizeof first) && address_parse(first, &address) == 0) {
        out->tunnel_mtu = ovn__mtu_of_address(&address);
    }
    if (out->tunnel_mtu == 0) {
        return error_set(err, STATUS_NOT_FOUND,
                         "No interface has the tunnel address \"%s\" that external_ids:ovn-encap-ip names", first);
    }
    const int64_t inner = out->tunnel_mtu - (address.family == AF_INET ? GENEVE_IPV4_BYTES : GENEVE_IPV6_BYTES);
    out->network_mtu = inner < ETHERNET_MTU ? inner : ETHERNET_MTU;
    out->tunnel_address = arena_strdup(arena, first);
    out->name = arena_strdup(arena, ovsdb_map_get(sw->external_ids, "system-id"));
    out->southbound = arena_strdup(arena, ovsdb_map_get(sw->external_ids, "ovn-remote"));
    const char *applied = ovs__external_id(ovs__find_bridge(sw, integration_bridge), "ovn-nb-cfg");
    out->applied_number = arena_strdup(arena, *applied != '\0' ? applied : "0");
    return STATUS_OK;
}

static int get_chassis(struct rpc_call *call, const Covey__Internal__V1__GetChassisRequest *request,
                       Covey__Internal__V1__OvnChassis **response, struct error *err, void *ud)
{
    struct local_switch sw;
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__ovn_chassis__init(*response);
    const bool described =
        ovs__open(&sw, err) == STATUS_OK && ovs__check(&sw, request->integration_bridge, err) == STATUS_OK &&
        describe_chassis(&sw, request->integration_bridge, rpc_arena(call), *response, err) == STATUS_OK;
    ovs__close(&sw);
    return described ? STATUS_OK : (int)err->code;
}

static int set_uplinks(struct rpc_call *call, const Covey__Internal__V1__SetUplinksRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct host *host = ud;
    pthread_mutex_lock(&host->networks->lock);
    const int status = host->networks->down ? error_set(err, STATUS_UNAVAILABLE, "The member is shutting down")
                                            : ovn__set_uplinks(host, request, err);
    pthread_mutex_unlock(&host->networks->lock);
    return status;
}

static int read_acl_log(struct rpc_call *call, const Covey__Internal__V1__ReadAclLogRequest *request,
                        Covey__Internal__V1__AclLogPage **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__acl_log_page__init(*response);
    return ovn__read_acl_log(request, rpc_arena(call), *response, err);
}

void ovn__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_OvnAgent, GetChassis, get_chassis),
        RPC_METHOD(Internal_OvnAgent, SetUplinks, set_uplinks),
        RPC_METHOD(Internal_OvnAgent, ReadAclLog, read_acl_log),
    };
    rpc_bind("covey.internal.v1.OvnAgent", bindings, countof(bindings), host);
}
