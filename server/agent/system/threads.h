/* The agent's background threads, and a lock that can be waited on. Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_THREADS_H
#define COVEY_SERVER_AGENT_SYSTEM_THREADS_H

#include "host_context.h"

struct waitable_lock {
    pthread_mutex_t mutex;
    pthread_cond_t changed; /* uses CLOCK_MONOTONIC */
};
void waitable_lock_init(struct waitable_lock *lock);
void waitable_lock_destroy(struct waitable_lock *lock);
/* Waits at most `ms` for a broadcast on `changed`. The caller holds the mutex. */
void waitable_lock_wait(struct waitable_lock *lock, int64_t ms);

void threads__init(struct host *host);
/* Waits until all threads have ended. The work of each has its own time limit. */
void threads__join(struct host *host);
void threads__free(struct host *host);

/* Starts a thread that host_stop() waits for. Fails with RESOURCE_EXHAUSTED if there are too many. */
int host__thread(struct host *host, void (*run)(struct host *host, void *arg), void *arg, struct error *err);
/* The same with `extra_stack` more bytes of stack. */
int host__deep_thread(struct host *host, size_t extra_stack, void (*run)(struct host *host, void *arg), void *arg,
                      struct error *err);

#endif
