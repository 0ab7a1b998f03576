/* Validates raw.lxc with liblxc itself. */
#ifndef COVEY_SERVER_AGENT_LXC_RAW_LXC_H
#define COVEY_SERVER_AGENT_LXC_RAW_LXC_H

#include "server/agent/system/specs.h"

/* Checks that liblxc accepts these lines. Accepts NULL. Runs a helper, so it blocks briefly. */
int host_check_raw_lxc(struct host *host, const char *text, struct error *err);

#endif
