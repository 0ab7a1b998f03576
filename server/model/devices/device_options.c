/* The options of each device type. See device_options.h. */
#include "device_options.h"

#include "proto/core/hint.h"
#include "server/model/device_rules.h"
#include "server/model/keys/key_hints.h"
#include "server/model/machines/machine_identity.h"
#include "server/model/networks/ovn_rules.h"
#include "server/model/syntax.h"
#include <arpa/inet.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MTU_MIN = 68, MTU_MAX = 65535, VLAN_MAX = 4094 };

#define NIC_TYPES "bridged ipvlan macvlan p2p physical routed sriov"

/* A subnet in CIDR notation. device_changes.c refuses host bits in new routes. */
static bool is_subnet(const char *value, int family)
{
    struct subnet subnet;
    return subnet_parse(value, &subnet) == 0 && subnet.family == family;
}

static bool is_ipv4_subnet(const char *value)
{
    return is_subnet(value, AF_INET);
}

static bool is_ipv6_subnet(const char *value)
{
    return is_subnet(value, AF_INET6);
}

static bool is_ipv4_or_subnet(const char *value)
{
    return ipv4_valid(value) || is_ipv4_subnet(value);
}

static bool is_ipv6_or_subnet(const char *value)
{
    return ipv6_valid(value) || is_ipv6_subnet(value);
}

/* device_rules.c decides which NICs may have several addresses or a prefix length. */
static bool is_ipv4s(const char *value)
{
    return str_eq(value, "none") || list_valid(value, SIZE_MAX, is_ipv4_or_subnet);
}

static bool is_ipv6s(const char *value)
{
    return str_eq(value, "none") || list_valid(value, SIZE_MAX, is_ipv6_or_subnet);
}

static bool is_ipv4_routes(const char *value)
{
    return list_valid(value, SIZE_MAX, is_ipv4_subnet);
}

/* Released versions stored IPv4 routes among them; device_changes.c refuses new ones. */
static bool is_any_subnet(const char *value)
{
    return is_ipv4_subnet(value) || is_ipv6_subnet(value);
}

static bool is_ipv6_routes(const char *value)
{
    return strchr(value, ':') != NULL && list_valid(value, SIZE_MAX, is_any_subnet);
}

static bool is_acl_name(const char *item)
{
    return host_label_problem(item) == NULL;
}

bool acl_list_valid(const char *value)
{
    return list_valid(value, NETWORK_LIST_MAX, is_acl_name);
}

static bool is_rate(const char *value)
{
    int64_t bits;
    return rate_parse(value, &bits) == 0;
}

static bool is_gateway(const char *value)
{
    return str_eq(value, "auto") || str_eq(value, "none") || ip_valid(value);
}

static bool is_mode(const char *value)
{
    return value[strspn(value, "01234567")] == 0 && strlen(value + strspn(value, "0")) <= 4;
}

static bool is_vendor(const char *value)
{
    return strlen(value) == 4 && value[strspn(value, "0123456789abcdefABCDEF")] == 0;
}

/* The PCI domain is optional. */
static bool is_pci(const char *value)
{
    int end = 0;
    unsigned part;
    const char *address = strlen(value) > 7 && value[4] == ':' ? value + 5 : value;
    return (address == value || strspn(value, "0123456789abcdefABCDEF") == 4) && strlen(address) == 7 &&
           sscanf(address, "%2x:%2x.%1x%n", &part, &part, &part, &end) == 3 && end == 7;
}

static bool is_io_rate(const char *value)
{
    struct io_rate rate;
    return io_rate_parse(value, &rate) == 0;
}

/* Options as for `mount -o`. */
static bool is_options(const char *value)
{
    return str_plain(value) && !strchr(value, ' ');
}

bool vlan_valid(const char *value)
{
    int64_t number;
    return parse_i64(value, 1, VLAN_MAX, &number) == 0;
}

/* The untagged VLAN of a bridge port; "none" removes the port from the default VLAN. */
static bool is_port_vlan(const char *value)
{
    return str_eq(value, "none") || vlan_valid(value);
}

/* "5,10-20" */
static bool is_vlans(const char *value)
{
    for (const char *at = value;; at++) {
        char first[8] = "", last[8] = "";
        int length = 0;
        at += strspn(at, " ");
        if (sscanf(at, "%7[0-9]%n-%7[0-9]%n", first, &length, last, &length) < 1 || !vlan_valid(first) ||
            (*last && (!vlan_valid(last) || atoi(last) < atoi(first))))
            return false;
        at += length;
        at += strspn(at, " ");
        if (*at != ',')
            return !*at;
    }
}

/* In an error, the rule follows "it must be". */
static const struct value_type boolean = {VALUE_BOOL, "true or false"};
static const struct value_type number = {VALUE_INTEGER, "a non-negative integer", .max = INT64_MAX};
static const struct value_type owner_id = {VALUE_INTEGER, "a number from 0 to 4294967294", .max = UINT32_MAX - 1};
static const struct value_type mtu = {VALUE_INTEGER, "a number from 68 to 65535", .min = MTU_MIN, .max = MTU_MAX};
static const struct value_type byte_size = {VALUE_SIZE, "a size like 10GiB"};
static const struct value_type interface_name = {
    VALUE_STRING, "a name of at most 15 characters, without spaces, \"/\" and \":\"", interface_name_valid};
static const struct value_type mac_address = {VALUE_STRING, "an address like 00:16:3e:12:34:56", device_is_mac};
static const struct value_type ipv4_address = {VALUE_STRING, "an IPv4 address", ipv4_valid};
static const struct value_type ipv6_address = {VALUE_STRING, "an IPv6 address", ipv6_valid};
static const struct value_type inner_path = {VALUE_STRING, "a path without \"..\"", path_valid};
static const struct value_type nic_type = {VALUE_STRING,
                                           "one of bridged, ipvlan, macvlan, p2p, physical, routed, sriov",
                                           .choices = NIC_TYPES, .aliases = "ovn"};
static const struct value_type infiniband_type = {VALUE_STRING, "physical or sriov", .choices = "physical sriov"};
static const struct value_type ipv4_addresses = {VALUE_STRING, "comma-separated IPv4 addresses, or none", is_ipv4s};
static const struct value_type ipv6_addresses = {VALUE_STRING, "comma-separated IPv6 addresses, or none", is_ipv6s};
static const struct value_type ipv4_routes = {VALUE_STRING, "comma-separated subnets like 10.0.0.0/24", is_ipv4_routes};
static const struct value_type ipv6_routes = {VALUE_STRING, "comma-separated subnets like fd42::/64", is_ipv6_routes};
static const struct value_type bit_rate = {VALUE_STRING, "a rate like 100Mbit", is_rate};
static const struct value_type nic_gateway = {VALUE_STRING, "auto, none or an address", is_gateway};
static const struct value_type file_mode = {VALUE_STRING, "permissions like 0644", is_mode};
static const struct value_type host_path = {VALUE_STRING, "an absolute path without \"..\"", absolute_path_valid};
static const struct value_type hardware_id = {VALUE_STRING, "four hexadecimal digits", is_vendor};
static const struct value_type pci_address = {VALUE_STRING, "an address like 0000:01:00.0", is_pci};
static const struct value_type proxy_side = {VALUE_STRING, "host or instance", .choices = "host instance",
                                             .aliases = "container guest"};
static const struct value_type gpu_type = {VALUE_STRING, "physical", .choices = "physical",
                                           .unimplemented = "mdev mig sriov"};
static const struct value_type disk_rate = {VALUE_STRING, "a rate like 30MB or 100iops", is_io_rate};
static const struct value_type propagation = {
    VALUE_STRING, "one of private, shared, slave, unbindable, optionally prefixed with r",
    .choices = "private shared slave unbindable rprivate rshared rslave runbindable"};
static const struct value_type disk_bus = {VALUE_STRING, "virtio-scsi, virtio-blk, nvme, sata or usb",
                                           .choices = "virtio-scsi virtio-blk nvme sata usb"};
static const struct value_type sector_size = {VALUE_STRING, "512 or 4096", .choices = "512 4096"};
static const struct value_type drive_serial = {VALUE_STRING, "at most 36 printable ASCII characters",
                                               drive_serial_valid};
static const struct value_type drive_device_id = {VALUE_STRING, "at most 247 printable ASCII characters",
                                                  drive_device_id_valid};
static const struct value_type drive_product = {VALUE_STRING, "at most 40 printable ASCII characters",
                                                drive_product_valid};
static const struct value_type drive_vendor = {VALUE_STRING, "at most 8 printable ASCII characters",
                                               drive_vendor_valid};
static const struct value_type drive_wwn = {VALUE_STRING, "16 hexadecimal digits", drive_wwn_valid};
static const struct value_type nic_model = {VALUE_STRING, "virtio or e1000e", .choices = "virtio e1000e"};
static const struct value_type disk_cache = {VALUE_STRING, "none, writeback or unsafe",
                                             .choices = "none writeback unsafe"};
static const struct value_type mount_options = {VALUE_STRING, "options as for mount -o, without spaces", is_options};
static const struct value_type port_vlan = {VALUE_STRING, "none or a number from 1 to 4094", is_port_vlan};
static const struct value_type vlan_list = {VALUE_STRING, "numbers from 1 to 4094, like 5,10-20", is_vlans};
static const struct value_type routing_table = {VALUE_INTEGER, "a positive integer", .min = 1, .max = UINT32_MAX};
static const struct value_type ipvlan_mode = {VALUE_STRING, "l2 or l3s", .choices = "l2 l3s"};
static const struct value_type acl_list = {VALUE_STRING, "comma-separated ACL names", acl_list_valid};
static const struct value_type acl_action = {VALUE_STRING, "allow, reject or drop", .choices = "allow reject drop"};
static const struct value_type acceleration = {VALUE_STRING, "none, because hardware acceleration is not implemented",
                                               .choices = "none"};

#define TYPE_OPTION                                                                                                    \
    {                                                                                                                  \
        "type", &any_string, NULL, KEY_LIVE, "The device type.", .required = true                                      \
    }
#define BOOT_PRIORITY                                                                                                  \
    {                                                                                                                  \
        "boot.priority", &number, NULL, KEY_NEXT_START,                                                                \
            "A virtual machine tries devices with a higher value first when it boots."                                 \
    }
#define ATTACHED_OPTION                                                                                                \
    {                                                                                                                  \
        "attached", &boolean, "true", KEY_LIVE, "With `false`, the device stays configured but the instance lacks it." \
    }
#define TAKE_OPTION                                                                                                    \
    {                                                                                                                  \
        "take_from_host", &boolean, "false", KEY_LIVE,                                                                 \
            "Move the interface or hardware into the instance even if the host uses it. This can cut the member off."  \
    }
#define OPTION_ROWS(rows) KEY_ROWS(rows), .value_bytes_max = DEVICE_VALUE_MAX, .empty_wildcard = true

static const struct config_key none_rows[] = {TYPE_OPTION, USER_KEYS};
static const struct key_table none_options = {OPTION_ROWS(none_rows)};

static const struct config_key disk_rows[] = {
    {"path", &inner_path, NULL, KEY_LIVE,
     "Mount point in the instance; `/` for the root disk. It is required, except for the drives of a virtual machine. "
     "While the instance runs, only the size and the limits of its root disk can change."},
    {"source", &inner_path, NULL, KEY_LIVE,
     "A file or directory of the host (bind mount), a custom volume of `pool` (`VOLUME` or `VOLUME/SUBPATH`), `tmpfs:` "
     "(containers) or `cloud-init:config`, `agent:config` and `ovf:environment` (virtual machines)."},
    {"pool", &any_string, NULL, KEY_LIVE,
     "Storage pool of the root disk or of the custom volume. To change the pool of a root disk, move the instance."},
    {"size", &byte_size, NULL, KEY_LIVE,
     "Size limit of the root disk or of a tmpfs. The root disk of a virtual machine has 10GiB by default."},
    ATTACHED_OPTION,
    {"dependent", &boolean, "false", KEY_LIVE,
     "Move, replicate, snapshot and restore the custom volume together with the instance, as long as no other "
     "instance attaches it."},
    {"size.state", &byte_size, NULL, KEY_IGNORED, "Accepted but ignored (saved state)."},
    {"limits.read", &disk_rate, NULL, KEY_LIVE,
     "Read limit, in bytes a second (`30MB`) or operations a second (`100iops`)."},
    {"limits.write", &disk_rate, NULL, KEY_LIVE,
     "Write limit, in bytes a second (`30MB`) or operations a second (`100iops`)."},
    {"limits.max", &disk_rate, NULL, KEY_LIVE, "Sets and overrides both `limits.read` and `limits.write`."},
    BOOT_PRIORITY,
    {"io.bus", &disk_bus, "virtio-scsi", KEY_NEXT_START,
     "Bus of a virtual machine's drive: `virtio-scsi`, `virtio-blk`, `nvme`, `sata` or `usb`. The default "
     "of a CD is `hardware.cd_bus`."},
    {"io.sector_size", &sector_size, NULL, KEY_NEXT_START,
     "Sector size of a virtual machine's drive: `512` or `4096`. Default: 512, except for a block device of the host "
     "that has and uses larger sectors."},
    {"io.cache", &disk_cache, "none", KEY_NEXT_START,
     "Host cache of a virtual machine's drive: `none`, `writeback`, or `unsafe`, which ignores the guest's flushes."},
    {"io.serial", &drive_serial, NULL, KEY_NEXT_START,
     "Serial number of a virtual machine's drive. Only SCSI and USB show more than 20 characters. Default: derived "
     "from the device's name, or none on `virtio-scsi` with `io.device_id`."},
    {"io.device_id", &drive_device_id, NULL, KEY_NEXT_START,
     "ID from which the guest names a SCSI or USB drive. Default: `io.serial`, or derived from the device's name."},
    {"io.vendor", &drive_vendor, NULL, KEY_NEXT_START, "Vendor that a SCSI or USB drive shows. Default: QEMU's."},
    {"io.product", &drive_product, NULL, KEY_NEXT_START,
     "Model that a SCSI, USB or SATA drive shows. Only SATA shows more than 16 characters. Default: QEMU's."},
    {"wwn", &drive_wwn, NULL, KEY_NEXT_START, "World Wide Name of a SCSI, USB or SATA drive: `0x5000c50015ea71ad`."},
    {"readonly", &boolean, "false", KEY_LIVE, "Mount read-only. For a root disk, this applies at the next start."},
    {"initial.copy", &boolean, "false", KEY_NEXT_START,
     "Fill an application's empty volume with the files, owner and mode of the path that it covers."},
    {"initial.uid", &owner_id, "0", KEY_LIVE,
     "Owner of the root directory of a tmpfs, or of a volume's subpath when covey creates it. A subpath has the owner "
     "of "
     "the volume by default."},
    {"initial.gid", &owner_id, "0", KEY_LIVE, "The same for the group."},
    {"initial.mode", &file_mode, "1777", KEY_LIVE, "The same for the mode."},
    {"required", &boolean, "true", KEY_LIVE, "Refuse to start if the source is missing."},
    {"optional", &boolean, "false", KEY_LIVE, "Deprecated opposite of `required`."},
    {"recursive", &boolean, "false", KEY_LIVE, "Include the mounts below the source."},
    {"shift", &boolean, "false", KEY_LIVE,
     "Let the files have the same owners in the instance as on the host, including root."},
    {"propagation", &propagation, NULL, KEY_LIVE,
     "Mount propagation: `private`, `shared`, `slave` or `unbindable`, or their recursive forms with an `r` in front."},
    {"raw.mount.options", &mount_options, NULL, KEY_LIVE, "Additional mount options."},
    {"ceph.user_name", &any_string, NULL, KEY_REFUSED, "Ceph sources."},
    {"ceph.cluster_name", &any_string, NULL, KEY_REFUSED, "Ceph sources."},
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table disk_options = {OPTION_ROWS(disk_rows)};

static const struct config_key nic_rows[] = {
    {"network", &any_string, NULL, KEY_LIVE,
     "Managed network to connect to. It replaces `nictype`, `parent` and `mtu`."},
    {"nictype", &nic_type, NULL, KEY_LIVE,
     "Type of the interface: `bridged`, `ipvlan`, `macvlan`, `p2p`, `physical`, `routed` or `sriov`."},
    {"parent", &interface_name, NULL, KEY_LIVE, "Host interface or bridge."},
    {"name", &interface_name, NULL, KEY_LIVE, "Interface name in the instance."},
    {"hwaddr", &mac_address, NULL, KEY_LIVE, "MAC address."},
    {"host_name", &interface_name, NULL, KEY_LIVE, "Name of the host's end of the veth pair."},
    {"mtu", &mtu, NULL, KEY_LIVE, "MTU of the interface."},
    BOOT_PRIORITY,
    ATTACHED_OPTION,
    {"connected", &boolean, "true", KEY_LIVE,
     "With `false`, the interface has no carrier, as if its cable were unplugged. In a container, it needs a "
     "bridged, OVN, p2p or routed NIC."},
    {"model", &nic_model, "virtio", KEY_LIVE,
     "Network card of a virtual machine: `virtio`, or `e1000e` for a guest without that driver. Containers ignore it."},
    {"queue.tx.length", &number, NULL, KEY_LIVE, "Length of the transmit queue.", .only = "bridged p2p routed"},
    {"ipv4.address", &ipv4_addresses, NULL, KEY_LIVE,
     "Static IPv4 lease (bridged, ovn), or comma-separated addresses (routed, ipvlan). With ipvlan mode `l2`, each may "
     "have a prefix length. With one, an application on a bridge of the host gets the address without DHCP.",
     .only = "bridged routed ipvlan ovn"},
    {"ipv6.address", &ipv6_addresses, NULL, KEY_LIVE,
     "Static IPv6 lease (bridged, ovn), or comma-separated addresses (routed, ipvlan). With ipvlan mode `l2`, each may "
     "have a prefix length. With one, an application on a bridge of the host gets the address without DHCP.",
     .only = "bridged routed ipvlan ovn"},
    {"ipv4.gateway", &nic_gateway, NULL, KEY_LIVE,
     "Default IPv4 gateway: `auto`, `none`, or an address. An address needs ipvlan mode `l2`, or a bridged or OVN NIC, "
     "on which only applications use this option.",
     .only = "bridged routed ipvlan ovn"},
    {"ipv6.gateway", &nic_gateway, NULL, KEY_LIVE,
     "Default IPv6 gateway: `auto`, `none`, or an address. An address needs ipvlan mode `l2`, or a bridged or OVN NIC, "
     "on which only applications use this option.",
     .only = "bridged routed ipvlan ovn"},
    {"ipv4.routes", &ipv4_routes, NULL, KEY_LIVE,
     "Comma-separated IPv4 subnets that the host or the OVN router routes to the NIC.",
     .only = "bridged p2p routed ovn"},
    {"ipv6.routes", &ipv6_routes, NULL, KEY_LIVE,
     "Comma-separated IPv6 subnets that the host or the OVN router routes to the NIC.",
     .only = "bridged p2p routed ovn"},
    {"limits.ingress", &bit_rate, NULL, KEY_LIVE, "Limit on incoming traffic: `100Mbit`.",
     .only = "bridged p2p routed"},
    {"limits.egress", &bit_rate, NULL, KEY_LIVE, "Limit on outgoing traffic.", .only = "bridged p2p routed"},
    {"limits.max", &bit_rate, NULL, KEY_LIVE, "Sets and overrides both `limits.ingress` and `limits.egress`.",
     .only = "bridged p2p routed"},
    {"security.mac_filtering", &boolean, "false", KEY_LIVE, "Prevent MAC address spoofing.", .only = "bridged sriov"},
    {"security.ipv4_filtering", &boolean, "false", KEY_LIVE, "Prevent IPv4 address spoofing.", .only = "bridged"},
    {"security.ipv6_filtering", &boolean, "false", KEY_LIVE, "Prevent IPv6 address spoofing.", .only = "bridged"},
    {"security.port_isolation", &boolean, "false", KEY_LIVE, "Block traffic to other isolated NICs of the bridge.",
     .only = "bridged"},
    {"vlan", &port_vlan, NULL, KEY_LIVE, "VLAN ID; for a bridged NIC the untagged VLAN, or `none`.",
     .only = "bridged macvlan physical routed ipvlan sriov"},
    {"vlan.tagged", &vlan_list, NULL, KEY_LIVE, "Tagged VLANs of a bridged NIC: `5,10-20`.", .only = "bridged"},
    {"gvrp", &boolean, "false", KEY_LIVE, "Register the VLAN with GVRP.", .only = "macvlan physical routed ipvlan"},
    {"mode", &ipvlan_mode, "l3s", KEY_LIVE, "ipvlan mode: `l3s` or `l2`.", .only = "ipvlan"},
    {"ipv4.host_address", &ipv4_address, "169.254.0.1", KEY_LIVE, "IPv4 address of the host's end of the NIC.",
     .only = "routed"},
    {"ipv6.host_address", &ipv6_address, "fe80::1", KEY_LIVE, "IPv6 address of the host's end of the NIC.",
     .only = "routed"},
    {"ipv4.host_table", &routing_table, NULL, KEY_LIVE,
     "Additional routing table of the host that gets the NIC's IPv4 routes.", .only = "routed ipvlan"},
    {"ipv6.host_table", &routing_table, NULL, KEY_LIVE,
     "Additional routing table of the host that gets the NIC's IPv6 routes.", .only = "routed ipvlan"},
    {"ipv4.routes.external", &ipv4_routes, NULL, KEY_LIVE,
     "Further IPv4 subnets that are routed to the NIC and announced on the uplink or by BGP.", .only = "bridged ovn"},
    {"ipv6.routes.external", &ipv6_routes, NULL, KEY_LIVE,
     "Further IPv6 subnets that are routed to the NIC and announced on the uplink or by BGP.", .only = "bridged ovn"},
    {"ipv4.neighbor_probe", &boolean, "true", KEY_LIVE,
     "Check that the NIC's IPv4 addresses are unused on the parent's network.", .only = "routed"},
    {"ipv6.neighbor_probe", &boolean, "true", KEY_LIVE,
     "Check that the NIC's IPv6 addresses are unused on the parent's network.", .only = "routed"},
    {"maas.subnet.ipv4", &any_string, NULL, KEY_LIVE, "MAAS subnet in which the NIC gets its IPv4 address.",
     .only = "bridged macvlan physical sriov"},
    {"maas.subnet.ipv6", &any_string, NULL, KEY_LIVE, "MAAS subnet in which the NIC gets its IPv6 address.",
     .only = "bridged macvlan physical sriov"},
    {"security.acls", &acl_list, NULL, KEY_LIVE,
     "Comma-separated ACLs to apply in addition to the network's. They also filter traffic within the network.",
     .only = "bridged ovn"},
    {"security.acls.default.ingress.action", &acl_action, NULL, KEY_LIVE,
     "Action for incoming traffic that no rule matches: `allow`, `reject` or `drop`. Default: `drop`, or an OVN "
     "network's.",
     .only = "bridged ovn"},
    {"security.acls.default.egress.action", &acl_action, NULL, KEY_LIVE,
     "Action for outgoing traffic that no rule matches. Default: `drop`, or an OVN network's.", .only = "bridged ovn"},
    {"security.acls.default.ingress.logged", &boolean, NULL, KEY_LIVE,
     "Log incoming traffic that no rule matches. Default: `false`, or an OVN network's setting.",
     .only = "bridged ovn"},
    {"security.acls.default.egress.logged", &boolean, NULL, KEY_LIVE,
     "Log outgoing traffic that no rule matches. Default: `false`, or an OVN network's setting.",
     .only = "bridged ovn"},
    {"acceleration", &acceleration, "none", KEY_LIVE, "Hardware offloading. Only `none` is implemented.",
     .only = "ovn"},
    {"security.trusted", &boolean, NULL, KEY_REFUSED, "Trusted SR-IOV functions."},
    TAKE_OPTION,
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table nic_options = {OPTION_ROWS(nic_rows), .variants = NIC_TYPES " ovn"};

static const struct config_key proxy_rows[] = {
    {"listen", &any_string, NULL, KEY_LIVE,
     "Where to accept connections: `tcp:0.0.0.0:80,8000-8010`, `udp:ADDRESS:PORTS`, `unix:/path` or `unix:@name`.",
     .required = true},
    {"connect", &any_string, NULL, KEY_LIVE, "Where to forward connections, in the same form as `listen`.",
     .required = true},
    {"bind", &proxy_side, "host", KEY_LIVE, "The side that listens: `host` or `instance`."},
    {"nat", &boolean, "false", KEY_LIVE, "Forward with firewall rules instead of a proxy process."},
    {"mode", &file_mode, "0644", KEY_LIVE, "Permissions of the listening Unix socket."},
    {"uid", &number, "0", KEY_LIVE, "Owner of the listening Unix socket."},
    {"gid", &number, "0", KEY_LIVE, "Group of the listening Unix socket."},
    {"security.uid", &number, "0", KEY_LIVE, "UID of the proxy process."},
    {"security.gid", &number, "0", KEY_LIVE, "GID of the proxy process."},
    {"proxy_protocol", &boolean, "false", KEY_LIVE, "Send the client's address with the HAProxy PROXY protocol."},
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table proxy_options = {OPTION_ROWS(proxy_rows)};

static const struct config_key unix_rows[] = {
    {"source", &host_path, NULL, KEY_LIVE, "Path of the device on the host. Default: `path`."},
    {"path", &inner_path, NULL, KEY_LIVE, "Path of the device in the instance. Default: `source`."},
    {"major", &number, NULL, KEY_LIVE, "Major device number, together with `minor`. Default: that of the source."},
    {"minor", &number, NULL, KEY_LIVE, "Minor device number."},
    {"uid", &number, "0", KEY_LIVE, "Owner in the instance."},
    {"gid", &number, "0", KEY_LIVE, "Group in the instance."},
    {"mode", &file_mode, "0660", KEY_LIVE, "Permissions in the instance."},
    {"required", &boolean, "true", KEY_LIVE, "Refuse to start if the device is missing."},
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table unix_options = {OPTION_ROWS(unix_rows)};

static const struct config_key hotplug_rows[] = {
    {"vendorid", &hardware_id, NULL, KEY_LIVE, "Vendor ID: four hexadecimal digits."},
    {"productid", &hardware_id, NULL, KEY_LIVE, "Product ID: four hexadecimal digits."},
    {"uid", &number, "0", KEY_LIVE, "Owner in the instance."},
    {"gid", &number, "0", KEY_LIVE, "Group in the instance."},
    {"mode", &file_mode, "0660", KEY_LIVE, "Permissions in the instance."},
    {"required", &boolean, "false", KEY_LIVE, "Refuse to start if no device matches."},
    ATTACHED_OPTION,
    TAKE_OPTION,
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table hotplug_options = {OPTION_ROWS(hotplug_rows)};

static const struct config_key gpu_rows[] = {
    {"gputype", &gpu_type, "physical", KEY_LIVE, "Type of GPU access. Only `physical` is implemented."},
    {"vendorid", &hardware_id, NULL, KEY_LIVE, "Select GPUs by vendor ID."},
    {"productid", &hardware_id, NULL, KEY_LIVE, "Select GPUs by product ID."},
    {"id", &number, NULL, KEY_LIVE, "Select a GPU by its DRM card number."},
    {"pci", &pci_address, NULL, KEY_LIVE, "Select a GPU by its PCI address."},
    {"mdev", &any_string, NULL, KEY_REFUSED, "Mediated GPUs."},
    {"mig.gi", &any_string, NULL, KEY_REFUSED, "MIG instances."},
    {"mig.ci", &any_string, NULL, KEY_REFUSED, "MIG instances."},
    {"mig.uuid", &any_string, NULL, KEY_REFUSED, "MIG instances."},
    {"uid", &number, "0", KEY_LIVE, "Owner in the instance."},
    {"gid", &number, "0", KEY_LIVE, "Group in the instance."},
    {"mode", &file_mode, "0660", KEY_LIVE, "Permissions in the instance."},
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table gpu_options = {OPTION_ROWS(gpu_rows)};

static const struct config_key infiniband_rows[] = {
    {"nictype", &infiniband_type, NULL, KEY_LIVE, "Type of the interface: `physical` or `sriov`.", .required = true},
    {"parent", &interface_name, NULL, KEY_LIVE, "Host interface.", .required = true},
    {"name", &interface_name, NULL, KEY_LIVE, "Interface name in the instance."},
    {"mtu", &mtu, NULL, KEY_LIVE, "MTU of the interface."},
    {"hwaddr", &any_string, NULL, KEY_REFUSED, "A fixed hardware address."},
    TAKE_OPTION,
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table infiniband_options = {OPTION_ROWS(infiniband_rows)};

static const struct config_key tpm_rows[] = {
    {"path", &inner_path, NULL, KEY_LIVE, "Path of the TPM device in a container, which requires it."},
    {"pathrm", &inner_path, NULL, KEY_LIVE, "Path of the TPM resource manager in the instance."},
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table tpm_options = {OPTION_ROWS(tpm_rows)};

static const struct config_key pci_rows[] = {
    {"address", &pci_address, NULL, KEY_NEXT_START, "PCI address of the host's device that a virtual machine gets.",
     .required = true},
    TAKE_OPTION,
    TYPE_OPTION,
    USER_KEYS,
};
const struct key_table pci_options = {OPTION_ROWS(pci_rows)};

static const struct device_type device_types[] = {
    {"none", &none_options},
    {"disk", &disk_options},
    {"nic", &nic_options},
    {"proxy", &proxy_options},
    {"unix-char", &unix_options},
    {"unix-block", &unix_options},
    {"unix-hotplug", &hotplug_options},
    {"usb", &hotplug_options},
    {"gpu", &gpu_options},
    {"infiniband", &infiniband_options},
    {"tpm", &tpm_options},
    {"pci", &pci_options},
};

const struct device_type *device_type_find(const char *name)
{
    for (size_t i = 0; i < countof(device_types); i++)
        if (str_eq(device_types[i].name, name))
            return &device_types[i];
    return NULL;
}

const struct device_type *device_type_at(size_t index)
{
    return index < countof(device_types) ? &device_types[index] : NULL;
}

int device_type_hint(struct error *err)
{
    struct buf names = {0};
    for (size_t i = 0; i < countof(device_types); i++)
        buf_printf(&names, "%s ", device_types[i].name);
    error_hint_choices(err, names.data);
    buf_free(&names);
    return (int)err->code;
}

int device_option_check(const struct key_table *options, const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(options, NULL, name, value, &key, err);
    if (verdict == KEY_UNKNOWN) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid device option \"%.64s\"", name);
        return key_hint_spelling(options, NULL, name, NULL, err);
    }
    /* User data is limited only by the size of the request. */
    if (verdict == KEY_VALID || verdict == KEY_NOT_IMPLEMENTED || str_prefix(name, "user."))
        return STATUS_OK;
    error_set(err, STATUS_INVALID_ARGUMENT,
              "Invalid value for device option \"%.32s\": Invalid value \"%.64s\": it must be %s", name, value,
              key->type->rule != NULL ? key->type->rule : "at most 4096 bytes long");
    return (key->type == &propagation ? key_hint_value : key_hint_form)(options, key, value, err);
}
