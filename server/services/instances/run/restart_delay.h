/* The growing pauses between the restarts of an application. It may be waiting for a database, so boot.autorestart
 * never gives up on it. Other instances have a limit instead. The tables are in the leader's memory; any thread may
 * call, and supplies the time. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_RESTART_DELAY_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_RESTART_DELAY_H

#include <stdint.h>

enum {
    RESTART_DELAY_MS_MIN = 250,
    RESTART_DELAY_MS_MAX = 60 * 1000,
    RESTART_STABLE_MS = 10 * 1000, /* after a run of this length, the pauses begin again with the shortest */
    RESTART_LOOP_MS = 2000,        /* with a pause of this length, the application is in a restart loop */
    RESTARTS_MAX = 10,             /* of any other instance within the window; then it stays stopped */
    RESTART_WINDOW_MS = 60 * 1000,
};

/* Call this repeatedly for an application that has exited. `run` identifies its last start. Returns the milliseconds
 * that it still has to wait. After 0, the caller starts it. */
int64_t restart_delay_left_ms(int64_t instance, int64_t run, int64_t now_ms);
/* Whether the application is in a restart loop: it is waiting after the run `run`, or has not been running for long.
 * With a NULL `run`, any run counts. */
bool restart_delay_loops(int64_t instance, const int64_t *run, int64_t now_ms);
/* Counts a restart of an instance that is no application. Returns false if the instance has had too many. */
bool restart_delay_count(int64_t instance, int64_t now_ms);
/* Forgets the instances that have been running for a while, or have not been restarted. */
void restart_delay_prune(int64_t now_ms);

#endif
