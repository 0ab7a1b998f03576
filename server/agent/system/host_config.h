/* What the daemon passes to host_start(): paths, and the callbacks through which the agent reaches the daemon. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_HOST_CONFIG_H
#define COVEY_SERVER_AGENT_SYSTEM_HOST_CONFIG_H

#include "proto/rpc/rpc.h"
#include "specs.h"

struct rpc_channel;

struct host_config {
    /* An absolute path. Every directory on it must be searchable by the containers' mapped root. */
    const char *state_dir;
    /* The covey-instance program; NULL searches for it (proto/core/program.h). */
    const char *helper_path;
    /* Returns a referenced channel to the member with this cluster address, or NULL if it is unreachable. The address
     * NULL is this member's. */
    struct rpc_channel *(*channel)(void *ud, const char *address);
    void *ud;
    /* Reports a change of a container's status, including an exit or a reboot from inside. Called without locks from
     * any thread; must not block for long. May be NULL. */
    void (*status_changed)(void *ud, const InstanceStatus *status);
    /* Called before a container starts; an error prevents the start. May block for seconds. May be NULL. */
    int (*before_start)(void *ud, const InstanceSpec *spec, struct error *err);
    /* Reports that a managed network has changed, so the host may have other addresses. Called from any thread, before
     * the request is answered. May be NULL. */
    void (*addresses_changed)(void);
};

#endif
