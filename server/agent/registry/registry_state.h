/* The registry's state. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_REGISTRY_STATE_H
#define COVEY_SERVER_AGENT_REGISTRY_REGISTRY_STATE_H

#include "registry.h"
#include "server/agent/system/threads.h"

struct registry {
    struct waitable_lock lock; /* protects the table, its entries, the events and the jobs */
    struct instance *instances;
    struct status_event *events, **events_tail;
    struct host_job *waiting; /* for all instances, in the order in which they are served */
    int epoll_fd, wake_fd;
};

/* With the lock held. */
int instances__add(struct host *host, const InstanceSpec *spec, const char *key, struct instance **out,
                   struct error *err);
void instances__drop(struct host *host, struct instance *one);

/* Makes registry__poll() return. */
void registry__wake_poll(struct host *host);

#endif
