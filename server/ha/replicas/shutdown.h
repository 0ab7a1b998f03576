/* A member's part of a planned shutdown; suspension.h has the leader's. The functions block, and log failures. */
#ifndef COVEY_SERVER_REPLICAS_SHUTDOWN_H
#define COVEY_SERVER_REPLICAS_SHUTDOWN_H

#include <stdint.h>

/* Call first: suspends the failover of this member's instances. */
void replicas_shutdown_begin(void);
/* Call when the instances have stopped. With `send`, their replicas get the last changes, for at most
 * core.shutdown_timeout. */
void replicas_shutdown_end(bool send);
/* The same with another deadline, by time_mono_ms(). 0 sends nothing. */
void replicas_shutdown_end_by(int64_t until_ms);

#endif
