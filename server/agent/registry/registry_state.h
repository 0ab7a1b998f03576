/* The registry's state. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_REGISTRY_STATE_H
#define COVEY_SERVER_AGENT_REGISTRY_REGISTRY_STATE_H

#include "registry.h"
#include "server/agent/system/threads.h"

struct registry {
    struct waitable_lock lock; /* protects the table, its entries and the events */
    struct instance *instances;
    struct status_event *events, **events_tail;
    int epoll_fd, wake_fd;
};

/* Makes registry__poll() return. */
void registry__wake_poll(struct host *host);

#endif
