/* See listener_addresses.h. */
#include "listener_addresses.h"

#include "devices.h"
#include "server/model/devices/proxy_rules.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/networks/host_addresses.h"
#include "server/services/networks/networks.h"

#include <stdcountof.h>
#include <string.h>

static int check_address(const struct settings *config, const char *role, const char *text, struct error *err)
{
    if (host_address_check(text, settings_get(config, "ipv4.address"), err) != STATUS_OK ||
        host_address_check(text, settings_get(config, "ipv6.address"), err) != STATUS_OK) {
        return error_prefix(err, "Invalid %s address", role);
    }
    return STATUS_OK;
}

static bool forward_has_target(const Covey__V1__NetworkForward *forward, const char *target)
{
    for (size_t i = 0; forward != NULL && i < forward->n_ports; i++) {
        if (str_eq(forward->ports[i]->target_address, target)) {
            return true;
        }
    }
    return forward != NULL && str_eq(forward_default_target(forward), target);
}

int listener_addresses_check_forward(const struct settings *config, const Covey__V1__NetworkForward *before,
                                     const Covey__V1__NetworkForward *after, struct error *err)
{
    const char *target = forward_default_target(after);
    if (before == NULL && check_address(config, "listen", after->listen_address, err) != STATUS_OK) {
        return error_field(err, "listen_address");
    }
    if (target != NULL && !forward_has_target(before, target) &&
        check_address(config, "target", target, err) != STATUS_OK) {
        return error_field(err, "config.target_address");
    }
    for (size_t i = 0; i < after->n_ports; i++) {
        target = after->ports[i]->target_address;
        if (!forward_has_target(before, target) && check_address(config, "target", target, err) != STATUS_OK) {
            error_prefix(err, "Invalid port specification %zu", i);
            return error_field(err, "ports[%zu]", i);
        }
    }
    return STATUS_OK;
}

static bool balancer_has_target(const Covey__V1__NetworkLoadBalancer *balancer, const char *target)
{
    for (size_t i = 0; balancer != NULL && i < balancer->n_backends; i++) {
        if (str_eq(balancer->backends[i]->target_address, target)) {
            return true;
        }
    }
    return false;
}

int listener_addresses_check_balancer(const struct settings *config, const Covey__V1__NetworkLoadBalancer *before,
                                      const Covey__V1__NetworkLoadBalancer *after, struct error *err)
{
    if (before == NULL && check_address(config, "listen", after->listen_address, err) != STATUS_OK) {
        return error_field(err, "listen_address");
    }
    for (size_t i = 0; i < after->n_backends; i++) {
        const char *target = after->backends[i]->target_address;
        if (!balancer_has_target(before, target) && check_address(config, "target", target, err) != STATUS_OK) {
            error_prefix(err, "Invalid backend \"%s\"", after->backends[i]->name);
            return error_field(err, "backends[%zu]", i);
        }
    }
    return STATUS_OK;
}

/* ---- NAT proxies ---- */

static bool find_nat_address(const struct device_settings *device, const char *key, struct proxy_address *out)
{
    const char *nat = device != NULL ? settings_get(&device->options, "nat") : NULL;
    const char *value = nat != NULL ? settings_get(&device->options, key) : NULL;
    bool on = false;
    return value != NULL && parse_bool(nat, &on) == 0 && on &&
           proxy_address_parse(value, out, ERROR_IGNORED) == STATUS_OK && !proxy_address_any(out);
}

static int check_in_network(struct sql *sql, const char *network, const char *address, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT value FROM networks JOIN networks_config ON network_id = networks.id"
                                      " WHERE project_id = ?1 AND name = ?2"
                                      " AND key IN ('ipv4.address', 'ipv6.address')",
                                      "is", (int64_t)HOST_NETWORKS_PROJECT_ID, network);
    while (sql_next(rows)) {
        if (host_address_check(address, sql_text(rows, 0), err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

int listener_addresses_check_proxy(struct sql *sql, const struct device_set *devices,
                                   const struct device_settings *before, const struct device_settings *after,
                                   struct error *err)
{
    static const char *const keys[] = {"listen", "connect"};
    for (size_t k = 0; k < countof(keys); k++) {
        struct proxy_address had;
        struct proxy_address has;
        if (!find_nat_address(after, keys[k], &has) ||
            (find_nat_address(before, keys[k], &had) && str_eq(had.host, has.host))) {
            continue;
        }
        for (size_t i = 0; i < devices->count; i++) {
            const char *network = networks_of_device(&devices->items[i]);
            if (network != NULL && check_in_network(sql, network, has.host, err) != STATUS_OK) {
                return error_prefix(err, "Invalid value for device option \"%s\"", keys[k]);
            }
        }
    }
    return STATUS_OK;
}
