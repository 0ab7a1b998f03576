/* A member's part of cluster.shutdown_action=evacuate: it asks the leader for the evacuation before it stops its
 * instances, and for the restore when it starts again. */
#ifndef COVEY_SERVER_EVACUATION_HOST_SHUTDOWN_H
#define COVEY_SERVER_EVACUATION_HOST_SHUTDOWN_H

#include "server/core/base/daemon.h"

/* Call before a shutdown, while the member still serves. Blocks until the evacuation has ended or cannot succeed in
 * time. A failure is logged, and becomes a warning after the next start. Returns false if it has stopped waiting
 * because of `is_interrupted`, which it calls about once a second. */
bool host_shutdown_evacuate(struct daemon *daemon, bool (*is_interrupted)(void));

/* Call at startup, and then when the member begins to serve. Neither blocks. */
void host_shutdown_init(void);
void host_shutdown_undo(struct daemon *daemon);

#endif
