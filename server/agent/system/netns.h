/* Runs a function in another network namespace, for example to open a socket there. Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_NETNS_H
#define COVEY_SERVER_AGENT_SYSTEM_NETNS_H

#include "proto/core/core.h"
#include "proto/core/error.h"

#define NETNS_OWN_PATH "/proc/thread-self/ns/net"

/* `path` names the namespace; NULL creates one, which lasts while `run` keeps a socket or descriptor of it. */
int netns_run(const char *path, int (*run)(void *ud, struct error *err), void *ud, struct error *err);

#endif
