/* The host interfaces that NICs use; see server/agent/network/interface_users.h. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NIC_CLAIMS_H
#define COVEY_SERVER_AGENT_DEVICES_NIC_CLAIMS_H

#include "devices.h"
#include "server/agent/network/interface_users.h"

/* An interface_nics_fn. It reads the records of all containers. */
void nic_claims__list(const struct host *host, const char *except, struct interface_claims *out);
/* Refuses a NIC whose parent has another user or is vital to the host, unless the container has that NIC already. */
int nic_claims__check(const struct device_view *view, const struct device *device, const struct network_nic *at,
                      struct error *err);

#endif
