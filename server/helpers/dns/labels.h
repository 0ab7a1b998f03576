/* What covey-dns and the daemon agree on.
 *
 * dnsmasq knows each instance by a label that is unique in the network. In the default project, that is the instance's
 * name. covey-dns learns the labels from dnsmasq's directory, which has a file for each NIC. KEY is [PROJECT_]INSTANCE.
 *
 *   standard bridge   the file KEY.DEVICE holds "HWADDR[,...][,LABEL]"
 *   overlay           the file begins with the line "#HWADDR,LABEL KEY", and PROJECT is an ID */
#ifndef COVEY_SERVER_HELPERS_DNS_LABELS_H
#define COVEY_SERVER_HELPERS_DNS_LABELS_H

#define LABEL_PREFIX "covey_" /* outside the default project; no instance's name has an underscore */

enum {
    LABEL_BYTES = 64,
    DNSMASQ_PORT = 1005,            /* privileged, and assigned to no service */
    EXEMPT_PORT_GROUP = 0x636f7603, /* the device group of ports that are older than the upgrade to 0.6 */
};

#endif
