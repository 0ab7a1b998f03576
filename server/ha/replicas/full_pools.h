/* The replica bases in a pool that is almost full give way unless updates keep replacing them (docs/design/space.md).
 * A base keeps the data that was deleted since its update. Without it, the next update compares all contents. */
#ifndef COVEY_SERVER_REPLICAS_FULL_POOLS_H
#define COVEY_SERVER_REPLICAS_FULL_POOLS_H

/* At startup: adds the leader's job. */
void full_pools_register(void);

#endif
