/* See key_catalog.h. */
#include "key_catalog.h"

#include "cluster_group_keys.h"
#include "server/model/devices/device_options.h"
#include "server/model/networks/balancer_rules.h"
#include "server/model/networks/failover_rules.h"
#include "server/model/networks/zone_keys.h"
#include <stdcountof.h>

const struct key_section key_sections[] = {
    {&server_keys, "server", NULL, "Server", "covey config set"},
    {&member_keys, "cluster", "cluster", "Members", "covey cluster set MEMBER"},
    {&cluster_group_keys, "cluster_group", "common", "Cluster groups", "covey cluster group set GROUP"},
    {&project_keys, "project", NULL, "Projects", "covey project set PROJECT"},
    {&instance_keys, "instance", NULL, "Instances and profiles", "covey config set INSTANCE", "type"},
    {&disk_options, "devices", "disk", "disk"},
    {&nic_options, "devices", "nic", "nic", .variant = "nictype"},
    {&proxy_options, "devices", "proxy", "proxy"},
    {&unix_options, "devices", "unix-char-block", "unix-char, unix-block"},
    {&hotplug_options, "devices", "unix-hotplug", "unix-hotplug"},
    {&hotplug_options, "devices", "usb", "usb"},
    {&gpu_options, "devices", "gpu", "gpu"},
    {&infiniband_options, "devices", "infiniband", "infiniband"},
    {&pci_options, "devices", "pci", "pci"},
    {&tpm_options, "devices", "tpm", "tpm"},
    {&network_keys, "network", "common", "Networks", "covey network set NETWORK", "type", true, "network",
     "network-conf"},
    {&user_only_keys, "network_acl", "common", "Network ACLs", "covey network acl set ACL"},
    {&forward_keys, "network_forward", "common", "Network forwards", "covey network forward set NETWORK ADDRESS"},
    {&balancer_keys, "network_load_balancer", "common", "Network load balancers",
     "covey network load-balancer set NETWORK ADDRESS"},
    {&user_only_keys, "network_peer", "common", "Network peers", "covey network peer set NETWORK PEER"},
    {&zone_keys, "network_zone", "common", "Network zones", "covey network zone set ZONE"},
    {&pool_keys, "storage", "common", "Storage pools", "covey storage set POOL", "driver", true, "storage",
     "pool-conf"},
    {&volume_keys, "storage_volume", "common", "Custom volumes", "covey storage volume set POOL VOLUME", "driver", true,
     "storage", "volume-conf"},
};
const size_t key_section_count = countof(key_sections);

/* The first row that matches applies. The groups are those of Incus, plus covey's own keys. */
static const struct {
    const struct key_table *table;
    const char *prefix, *group;
} groups[] = {
    {&server_keys, "cluster.", "cluster"},
    {&server_keys, "core.", "core"},
    {&server_keys, "images.", "images"},
    {&project_keys, "features.", "features"},
    {&project_keys, "limits.", "limits"},
    {&project_keys, "restricted", "restricted"},
    {&project_keys, "", "specific"},
    {&instance_keys, "backups.", "backups"},
    {&instance_keys, "boot.", "boot"},
    {&instance_keys, "cloud-init.", "cloud-init"},
    {&instance_keys, "hardware.", "hardware"},
    {&instance_keys, "limits.", "resource-limits"},
    {&instance_keys, "migration.", "migration"},
    {&instance_keys, "nvidia.", "nvidia"},
    {&instance_keys, "placement.", "placement"},
    {&instance_keys, "protection.", "backups"},
    {&instance_keys, "raw.", "raw"},
    {&instance_keys, "replica.", "replica"},
    {&instance_keys, "security.", "security"},
    {&instance_keys, "snapshots.", "snapshots"},
    {&instance_keys, "volatile.", "volatile"},
};

const char *key_group(const struct key_section *section, const struct config_key *key)
{
    if (section->group != NULL) {
        return section->group;
    }
    for (size_t i = 0; i < countof(groups); i++) {
        if (groups[i].table == section->table && str_prefix(key->name, groups[i].prefix)) {
            return groups[i].group;
        }
    }
    return "miscellaneous";
}
