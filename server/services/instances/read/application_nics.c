/* See application_nics.h. */
#include "application_nics.h"

#include "server/model/instances/oci_rules.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/addresses/targets.h"
#include "server/services/networks/read/ovn_networks.h"

static char *address_text(const struct subnet *address, struct arena *arena)
{
    char *text = arena_alloc(arena, SUBNET_TEXT_MAX);
    subnet_text(address, false, text);
    return text;
}

/* The same server as OVN's DHCP names: OVN answers for the names of instances whatever server is asked. */
static const char *nameservers_of(const struct ovn_network *network, size_t family, struct arena *arena)
{
    const char *named = settings_get(&network->config, "dns.nameservers");
    const struct subnet *server =
        network->uplink.id != 0 ? &network->uplink.gateway[family] : &network->internal[family];
    named = named != NULL ? named : settings_get(&network->uplink.config, "dns.nameservers");
    return named != NULL ? named : server->family != 0 ? address_text(server, arena) : "";
}

static int describe_ovn_nic(struct sql *sql, int64_t instance, Covey__Internal__V1__OvnNic *nic, struct arena *arena,
                            struct error *err)
{
    struct ovn_network network;
    const char *addresses[FAMILY_COUNT] = {NULL};
    int64_t id = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT network_id, iif(ipv4 IS NULL, '', " SQL_NIC_IPV4 "), coalesce(ipv6, '')"
                                   " FROM networks_addresses AS a WHERE instance_id = ?1 AND device = ?2",
                                   "is", instance, nic->device);
    if (sql_next(s)) {
        id = sql_int(s, 0);
        addresses[FAMILY_IPV4] = arena_strdup(arena, sql_text(s, 1));
        addresses[FAMILY_IPV6] = arena_strdup(arena, sql_text(s, 2));
    }
    if (sql_done(s, err) != STATUS_OK || (id != 0 && ovn_network_load(sql, id, arena, &network, err) != STATUS_OK)) {
        return (int)err->code;
    }
    nic->addresses = arena_alloc(arena, FAMILY_COUNT * sizeof *nic->addresses);
    nic->gateways = arena_alloc(arena, FAMILY_COUNT * sizeof *nic->gateways);
    for (size_t family = 0; family < FAMILY_COUNT && id != 0; family++) {
        const struct subnet *router = &network.internal[family];
        if (str_empty(addresses[family]) || router->family == 0) {
            continue;
        }
        const char *search = settings_get(&network.config, "dns.search");
        const char *routes = settings_get(&network.config, "ipv4.dhcp.routes");
        nic->addresses[nic->n_addresses++] = arena_printf(arena, "%s/%u", addresses[family], router->prefix);
        nic->gateways[nic->n_gateways++] = address_text(router, arena);
        nic->domains = (char *)(search != NULL ? search : network_setting(&network.config, "dns.domain"));
        if (family == FAMILY_IPV4 && routes != NULL) {
            nic->routes = (char *)routes;
        }
        if (str_empty(nic->nameservers)) {
            nic->nameservers = (char *)nameservers_of(&network, family, arena);
        }
    }
    return STATUS_OK;
}

int instance_describe_application_nics(struct sql *sql, const struct instance *instance,
                                       Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    if (settings_get(&instance->own.config, OCI_INSTANCE_KEY) == NULL) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < spec->n_ovn_nics; i++) {
        if (describe_ovn_nic(sql, instance->id, spec->ovn_nics[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    /* A bridge chooses the address as it does for a filtered NIC, and must avoid the static ones of others. */
    return networks_named_addresses(sql, &instance->expanded.devices, true, arena, &spec->named_addresses,
                                    &spec->n_named_addresses, err);
}
