/* This member's BGP speaker. While the core.bgp_* keys enable it, a thread follows the plan that the leader has for the
 * member and keeps BIRD running. Thread: any. */
#ifndef COVEY_SERVER_SERVICES_BGP_SPEAKER_H
#define COVEY_SERVER_SERVICES_BGP_SPEAKER_H

#include "server/core/base/daemon.h"

/* Watches the server keys, and restores BIRD with its last configuration without waiting for the cluster. */
void bgp_speaker_start(struct daemon *daemon);
/* Withdraws all routes until the daemon's next start. For a shutdown that stops the instances. Blocks. */
void bgp_speaker_down(void);

#endif
