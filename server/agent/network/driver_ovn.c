/* The driver of OVN networks. They exist only in OVN's databases, so it has traits and no host actions. ovn.h describes
 * what a host does for them. */
#include "network_private.h"

static int check_ovn_config(const struct device_option *config, size_t count, bool complete, struct error *err)
{
    return bridge__check_addresses(config, count, err);
}

const struct network_driver ovn_driver = {.type = NETWORK_OVN,
                                          .nic_type = "ovn",
                                          .manages_addresses = true,
                                          .spans_cluster = true,
                                          .logical = true,
                                          .auto_prefix = 24,
                                          .check_config = check_ovn_config};
