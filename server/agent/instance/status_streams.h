/* WatchInstances streams, and the watcher state that holds them. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_STATUS_STREAMS_H
#define COVEY_SERVER_AGENT_INSTANCE_STATUS_STREAMS_H

#include "covey/internal/v1/agent.rpc.h"
#include "server/agent/registry/registry.h"

struct instance_watcher {
    pthread_t thread;
    void (*tick)(struct host *host);
    pthread_mutex_t lock; /* protects the list */
    struct status_stream *streams;
};

Internal_Agent_WatchInstances status_streams__open;
/* Sends `event` on all streams, and the full list on new ones. `event` may be NULL. Watcher thread only. */
void status_streams__send(struct host *host, const struct status_event *event);
/* Ends all streams, after the watcher thread has ended. */
void status_streams__end_all(struct host *host);

#endif
