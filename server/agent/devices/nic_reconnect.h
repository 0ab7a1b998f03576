/* Restores the host's side of running NICs after a managed network was repaired: a deleted bridge has lost its ports,
 * and a flushed firewall has lost the NICs' filters too. The guests notice nothing. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NIC_RECONNECT_H
#define COVEY_SERVER_AGENT_DEVICES_NIC_RECONNECT_H

struct host;

/* Returns false if it has to be repeated, because a container was busy or a step has failed. */
bool nics__reconnect_all(struct host *host);

#endif
