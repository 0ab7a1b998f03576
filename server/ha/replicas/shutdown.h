/* A member's part of a planned shutdown; suspension.h has the leader's. Both functions block, and log failures. */
#ifndef COVEY_SERVER_REPLICAS_SHUTDOWN_H
#define COVEY_SERVER_REPLICAS_SHUTDOWN_H

#include <stdbool.h>

/* Call first: suspends the failover of this member's instances. */
void replicas_shutdown_begin(void);
/* Call when the instances have stopped. With `send`, their replicas get the last changes, for at most
 * core.shutdown_timeout. */
void replicas_shutdown_end(bool send);

#endif
