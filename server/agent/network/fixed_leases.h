/* Makes sure that a NIC gets its fixed addresses. dnsmasq gives no client an address that it has leased to another one,
 * or that a second file names, and hands out a dynamic one instead. The former holder may be long gone, so the new one
 * checks. The caller holds the lock of the networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FIXED_LEASES_H
#define COVEY_SERVER_AGENT_NETWORK_FIXED_LEASES_H

#include "network_private.h"

/* Call before the NIC's file is written. Ends the leases that stand in its way and those of its former MAC address, and
 * deletes the files of stopped NICs that have its addresses. FAILED_PRECONDITION, without any change, if an address is
 * really in use; the error names no instance, which may be in another project. May block for a second. */
int fixed_leases__claim(const struct host *host, struct network *network, const char *key, const struct dhcp_nic *nic,
                        struct error *err);
/* Ends the leases of the MAC address in a NIC's file, unless that is `kept`, which may be NULL. */
void fixed_leases__end_former(struct network *network, const char *path, const char *kept);

#endif
