/* What a host does for OVN networks: it plugs NICs into Open vSwitch's integration bridge, connects uplinks to bridges
 * of their own, and reads ovn-controller's log. The leader does the rest in OVN's northbound database. A host that has
 * never had such a NIC or uplink does not look for Open vSwitch.
 *
 * The programs are found as their own tools find them: through $OVS_RUNDIR, $OVN_RUNDIR and $OVN_LOGDIR, or else in
 * /var/run/openvswitch, /var/run/ovn and /var/log/ovn. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_OVN_H
#define COVEY_SERVER_AGENT_NETWORK_OVN_H

#include "server/agent/system/specs.h"

/* ---- ovn_switch.c ---- */

/* FAILED_PRECONDITION with what is missing, unless Open vSwitch and ovn-controller run and use this bridge. */
int ovn__check_host(const char *integration_bridge, struct error *err);
/* Whether the bridge has the userspace datapath, which does not complete checksums. False if that is unknown. */
bool ovn__is_userspace(const char *integration_bridge);

/* ---- ovn_ports.c ---- */

struct ovn_port {
    const char *instance;  /* the key of its owner */
    const char *interface; /* the host's end of the veth pair */
    const char *logical_port, *integration_bridge;
    bool is_tap; /* the interface of a virtual machine, which exists already and has no peer */
};

/* Plugs the interface in; may be repeated. With a `pid` of 0 the interface need not exist yet, and Open vSwitch takes
 * it when it appears. Otherwise its peer is in the network namespace of that process. */
int ovn__plug(struct host *host, const struct ovn_port *port, int64_t pid, struct error *err);
/* If Open vSwitch is unavailable, the port is removed later, after its interface has been deleted. */
void ovn__unplug(struct host *host, const struct ovn_port *port);

/* ---- ovn_links.c ---- */

/* The sysctls /proc/sys/net/FAMILY/conf/INTERFACE/NAME that keep the host's own IP stack off a port of Open vSwitch.
 * The userspace datapath does not take frames away from the kernel. The list ends with a NULL family. */
struct ovn_sysctl {
    const char *family, *name, *value;
};
extern const struct ovn_sysctl ovn__port_sysctls[];

/* ---- ovn_acl_log.c ---- */

/* Converts a line of ovn-controller's log into a JSON object in LXD's format. Returns NULL unless the line reports a
 * packet for an ACL row whose name starts with `prefix`. Pure. */
char *ovn__parse_acl_log_line(const char *line, const char *prefix, struct arena *arena);

#endif
