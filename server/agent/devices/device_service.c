/* Connects the devices to the rest of the agent when the daemon starts. */
#include "devices.h"
#include "nic_claims.h"

void devices__bind(struct host *host)
{
    interfaces__register_nics(nic_claims__list);
}
