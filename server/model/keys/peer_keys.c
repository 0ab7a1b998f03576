/* See peer_keys.h. */
#include "peer_keys.h"

#include "proto/core/hint.h"
#include <fnmatch.h>
#include <stdcountof.h>
#include <string.h>

enum { PATTERN_BYTES_MAX = 64 };

struct peer_keys {
    const char *patterns; /* for fnmatch(), separated by spaces */
    const char *advice;   /* NULL if covey has no alternative */
    const char *only;     /* the variants that lack a key which others have; NULL if all lack it */
};

#define OTHER_DRIVERS "alletra.* drbd.* linstor.* powerflex.* powerstore.* pure.* truenas.* volatile.powerflex.*"
#define USE_CEPH "for storage that all members share, use the driver ceph"
#define NO_BUCKETS "covey has no storage buckets; run an S3 server in an instance"

static const struct peer_keys server_rows[] = {
    {"authorization.* openfga.* rbac.*", "give permissions with \"covey auth group\""},
    {"candid.*", "log in through an OIDC provider (oidc.issuer)"},
    {"core.debug_address", "profile the daemon with perf"},
    {"core.https_allowed_websocket_origin", "core.https_allowed_origin also applies to WebSockets"},
    {"core.storage_buckets_address", NO_BUCKETS},
    {"core.syslog_socket logging.* loki.*", "ship the journal of the unit covey with your log collector"},
    {"instances.migration.stateful", "migration.stateful is true by default, and a profile can turn it off"},
    {"instances.nic.host_name", "set host_name on each NIC"},
    {"network.hwaddr_pattern", "set hwaddr on each NIC"},
    {"storage.linstor.*", USE_CEPH},
    {"storage.project.*.backups_volume", "storage.backups_volume applies to all projects"},
    {"storage.project.*.images_volume", "storage.images_volume applies to all projects"},
    {"core.auth_secret_expiry instances.lxcfs.per_instance instances.tpm.platform_* network.ovs.connection "
     "oidc.session.expiry storage.logs_volume volatile.uuid"},
    {NULL},
};

static const struct peer_keys project_rows[] = {
    {"limits.networks.uplink_ips.*", "restricted.networks.subnets limits the addresses that a project may use"},
    {"network.hwaddr_pattern", "set hwaddr on each NIC"},
    {"replica.cluster", "send backups to a target that the other cluster can read (backups.target)"},
    {"restricted.storage-pools.access", "set limits.disk.pool.POOL to 0 for the other pools"},
    {"restricted.networks.integrations"},
    {NULL},
};

static const struct peer_keys instance_rows[] = {
    {"boot.mode", "security.secureboot and security.csm select the firmware"},
    {"cloud-init.ssh-keys.*", "list the keys under ssh_authorized_keys in cloud-init.user-data"},
    {"limits.cpu.nodes limits.cpu.pin_strategy", "list the CPUs in limits.cpu"},
    {"linux.kernel_modules.load", "the modules of linux.kernel_modules are loaded when the container starts"},
    {"raw.qemu.qmp.* raw.qemu.scriptlet", "use raw.qemu or raw.qemu.conf"},
    {"security.guestapi", "use security.devlxd"},
    {"security.guestapi.images", "use security.devlxd.images"},
    {"smbios11.*", "add the option -smbios with raw.qemu"},
    {"systemd.credential.* systemd.credential-binary.*", "write the file with cloud-init.user-data"},
    {"boot.debug_edk2 limits.max_bus_ports limits.memory.hotplug limits.memory.oom_priority oci.dns.domain "
     "security.bpffs.* security.delegate_bpf* security.devlxd.management.volumes security.iommu security.selinux.* "
     "security.sev security.sev.* ubuntu_pro.guest_attach"},
    {NULL},
};

static const struct peer_keys disk_rows[] = {
    {"ceph.cluster_name ceph.user_name", "attach a volume of a ceph or cephfs pool"},
    {"initial.*", "set the default for new volumes with the pool's volume.* keys"},
    {"io.threads", "a shared directory always has virtiofsd's default threads"},
    {"limits.*.burst limits.*.burst.length", "limits.read and limits.write set constant limits"},
    {"source.snapshot", "copy the snapshot to a volume, and attach that"},
    {"source.type", "only custom volumes can be attached"},
    {NULL},
};

static const struct peer_keys nic_rows[] = {
    {"io.bus", "the option model selects a machine's network card"},
    {"ipv[46].address.external", "create a network forward"},
    {"ipv[46].host_tables", "ipv4.host_table and ipv6.host_table take one table"},
    {"pci productid vendorid", "name the interface in parent"},
    {"acceleration.parent limits.priority nested security.promiscuous security.trusted vrf"},
    {"limits.egress limits.ingress limits.max", "NICs of an overlay network can have limits", "ovn"},
    {"mode", "a macvlan NIC always has the mode bridge", "macvlan"},
    {"vlan", NULL, "ovn"},
    {"vlan.tagged", "use a bridged NIC", "physical"},
    {NULL},
};

static const struct peer_keys unix_rows[] = {{"limits.read limits.write"}, {NULL}};
static const struct peer_keys hotplug_rows[] = {
    {"busnum devnum pci serial subsystem", "select the device with vendorid and productid"},
    {"ownership.inherit", "set uid and gid"},
    {NULL},
};
static const struct peer_keys gpu_rows[] = {{"blob.size mdev mig.*", "only whole GPUs can be passed on"}, {NULL}};
static const struct peer_keys infiniband_rows[] = {{"hwaddr node_guid port_guid"}, {NULL}};
static const struct peer_keys pci_rows[] = {{"firmware"}, {NULL}};

static const struct peer_keys network_rows[] = {
    {"bgp.peers.*.interface", "name the peer in bgp.peers.NAME.address"},
    {"fan.*", "bridge.mode=overlay connects the instances of all members"},
    {"acceleration.parent bgp.ipv[46].instances bridge.multicast_relay bridge.multicast_snooping "
     "ipv[46].gateway.hwaddr ipv[46].l3only ipv6.ra"},
    {"bridge.external_interfaces dns.mode ipv4.dhcp.expiry ipv4.dhcp.gateway tunnel.*",
     "a network of the type bridge has it", "ovn"},
    {NULL},
};

static const struct peer_keys zone_rows[] = {{"dns.contact"}, {NULL}};

static const struct peer_keys pool_rows[] = {
    {OTHER_DRIVERS " volume.drbd.* volume.linstor.* volume.truenas.*", USE_CEPH},
    {"cephobject.*", NO_BUCKETS},
    {"ceph.osd.pg_name", "use ceph.osd.pg_num"},
    {"ceph.osd.pool_size cephfs.osd_pool_size", "set the size of the OSD pool with Ceph's own command"},
    {"source.recover", "use \"covey admin recover\""},
    {"source.wipe", "erase the disk with wipefs first"},
    {"block.type btrfs.create_options ceph.osd.force_reuse lvm.metadata_size volume.block.create_options "
     "volume.block.type volume.btrfs.compression volume.lvmcluster.* volume.security.shared volume.zfs.block_mode "
     "volume.zfs.delegate volume.zfs.promote"},
    {"volatile.pool.pristine", NULL, "cephfs"},
    {NULL},
};

static const struct peer_keys volume_rows[] = {
    {OTHER_DRIVERS " lvmcluster.*", USE_CEPH},
    {"block.filesystem block.mount_options lvm.stripes lvm.stripes.size",
     "set it on the pool, with the prefix \"volume.\""},
    {"btrfs.compression", "add compress to the pool's btrfs.mount_options"},
    {"security.shared", "only one running machine can use a block volume; share a filesystem volume instead"},
    {"security.size", "use size"},
    {"block.create_options block.type volatile.devlxd.owner volatile.idmap.last volatile.idmap.next volatile.uuid "
     "zfs.block_mode zfs.delegate zfs.promote"},
    {NULL},
};

/* Not every program has all tables, so one of its keys identifies a table. The first row that matches applies. */
static const struct {
    const char *own_key;
    const struct peer_keys *rows;
} tables[] = {
    {"core.https_address", server_rows},
    {"restricted", project_rows},
    {"security.csm", instance_rows},
    {"raw.mount.options", disk_rows},
    {"host_name", nic_rows},
    {"nictype", infiniband_rows},
    {"major", unix_rows},
    {"gputype", gpu_rows},
    {"vendorid", hotplug_rows},
    {"address", pci_rows},
    {"ipv4.nat", network_rows},
    {"network.nat", zone_rows},
    {"rsync.bwlimit", pool_rows},
    {"security.shifted", volume_rows},
};

static bool matches_any(const char *patterns, const char *name)
{
    while (*patterns != '\0') {
        char pattern[PATTERN_BYTES_MAX];
        const size_t length = strcspn(patterns, " ");
        covey_assert(length < sizeof pattern);
        memcpy(pattern, patterns, length);
        pattern[length] = '\0';
        if (fnmatch(pattern, name, 0) == 0) {
            return true;
        }
        patterns += length + strspn(patterns + length, " ");
    }
    return false;
}

static const struct peer_keys *find_rows(const struct key_table *table)
{
    for (size_t i = 0; i < countof(tables); i++) {
        if (key_find(table, NULL, tables[i].own_key) != NULL) {
            return tables[i].rows;
        }
    }
    return NULL;
}

static const struct peer_keys *find_row(const struct key_table *table, const char *variant, const char *name)
{
    const struct config_key *own = key_find(table, variant, name);
    if (own != NULL && own->effect != KEY_REFUSED) {
        return NULL;
    }
    for (const struct peer_keys *row = find_rows(table); row != NULL && row->patterns != NULL; row++) {
        if ((row->only == NULL || words_contain(row->only, variant)) && matches_any(row->patterns, name)) {
            return row;
        }
    }
    return NULL;
}

bool peer_key_refuse(const struct key_table *table, const char *variant, const char *name, struct error *err)
{
    const struct peer_keys *row = find_row(table, variant, name);
    if (row == NULL) {
        return false;
    }
    char field[ERROR_FIELD_MAX];
    memcpy(field, err->field, sizeof field);
    error_because(err, CAUSE_UNKNOWN_KEY, STATUS_INVALID_ARGUMENT,
                  "The key \"%.128s\" of LXD or Incus is not supported%s%s", name,
                  row->only != NULL ? " for the type " : "", row->only != NULL ? variant : "");
    memcpy(err->field, field, sizeof field);
    if (row->advice != NULL) {
        error_hint(err, "%s", row->advice);
    }
    return true;
}

int peer_key_hint(const struct key_table *table, const char *variant, const char *name, struct error *err)
{
    const struct peer_keys *row = find_row(table, variant, name);
    if (row != NULL) {
        error_hint(err, "this key of LXD or Incus is not supported%s%s", row->advice != NULL ? ": " : "",
                   row->advice != NULL ? row->advice : "");
    }
    return (int)err->code;
}

int peer_key_check(const struct key_table *table, const char *variant, const char *name, const char *value,
                   struct error *err)
{
    bool on = true;
    if (str_empty(value) || (key_find(table, NULL, name) != NULL && parse_bool(value, &on) == 0 && !on)) {
        return STATUS_OK;
    }
    return peer_key_refuse(table, variant, name, err) ? STATUS_INVALID_ARGUMENT : STATUS_OK;
}
