/* The drivers macvlan and physical. Such a network only names a parent interface and creates nothing on the host.
 * lans.h has what differs if the parent of a physical network is a bridge. */
#include "server/agent/network/lan/lan_private.h"

#include <stdio.h>

static int require_parent(const struct device_option *config, size_t count, bool complete, const char *type,
                          struct error *err)
{
    if (complete && network_get(config, count, "parent") == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Config key \"parent\" is required for networks of type \"%s\"",
                         type);
    }
    return STATUS_OK;
}

static int check_macvlan_config(const struct device_option *config, size_t count, bool complete, struct error *err)
{
    return require_parent(config, count, complete, "macvlan", err);
}

static int check_physical_config(const struct device_option *config, size_t count, bool complete, struct error *err)
{
    return require_parent(config, count, complete, "physical", err);
}

static const char *get_text(const struct network *network, const char *key)
{
    const char *value = network__get(network, key);
    return value != NULL ? value : "";
}

static int check_parent_exists(const struct network *network, struct error *err)
{
    const char *parent = get_text(network, "parent");
    if (!tool__interface(parent)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Parent interface \"%s\" not found", parent);
    }
    return STATUS_OK;
}

/* A physical parent is missing while an instance has it, which must not fail a repeated request. */
static int apply_parent(struct network *now, const struct network *before, struct error *err)
{
    if (before != NULL && str_eq(get_text(now, "parent"), get_text(before, "parent"))) {
        return STATUS_OK;
    }
    return check_parent_exists(now, err);
}

static int apply_physical(struct network *now, const struct network *before, struct error *err)
{
    return apply_parent(now, before, err) == STATUS_OK ? lan__apply(now, before, err) : (int)err->code;
}

static void describe_parent(const struct network *network, struct network_nic *out)
{
    snprintf(out->parent, sizeof out->parent, "%s", get_text(network, "parent"));
    snprintf(out->mtu, sizeof out->mtu, "%s", get_text(network, "mtu"));
    snprintf(out->vlan, sizeof out->vlan, "%s", get_text(network, "vlan"));
    out->gvrp = network__bool(network, "gvrp");
}

const struct network_driver macvlan_driver = {.type = NETWORK_MACVLAN,
                                              .nic_type = "macvlan",
                                              .check_config = check_macvlan_config,
                                              .check_host = check_parent_exists,
                                              .apply = apply_parent,
                                              .describe_nic = describe_parent};

const struct network_driver physical_driver = {.type = NETWORK_PHYSICAL,
                                               .nic_type = "physical",
                                               .check_config = check_physical_config,
                                               .check_host = check_parent_exists,
                                               .apply = apply_physical,
                                               .remove = lan__remove,
                                               .free_state = lan__free,
                                               .find_loss = lan__find_loss,
                                               .describe_nic = describe_parent};
