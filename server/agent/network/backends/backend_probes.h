/* Probes the backends of load balancers, and keeps the firewall in line with their states. The thread starts with the
 * first load balancer. */
#ifndef COVEY_SERVER_AGENT_NETWORK_BACKEND_PROBES_H
#define COVEY_SERVER_AGENT_NETWORK_BACKEND_PROBES_H

#include "backend_states.h"

struct conntrack_routes;
struct host;
struct networks;

/* The SO_PRIORITY of probes, by which ACLs let them pass. A mark could collide with the host's routing rules. */
#define BACKEND_PROBE_PRIORITY 0x407e0001

/* The lock of the host's networks protects this. */
struct backend_prober {
    struct backend_states states;
    char *path; /* of the saved states */
    bool unsaved;
    bool started, stopping;
    int wake_fd;
    pthread_t thread;
};

/* Creates all->backends from all->rules and the states that are saved in `directory`. */
void backends__open(struct networks *all, const char *directory);
/* Starts the thread if it is needed. Call it when the networks are restored, before other threads use them. */
int backends__start(struct networks *all, struct error *err);
/* Call without the lock. */
void backends__close(struct networks *all);

/* Returns a non-blocking socket whose packets pass the network's ACLs, or -1. */
int backends__open_socket(const char *network, int family, int type);
/* The errno with which the socket's attempt to connect has ended, or 0. */
int backends__socket_error(int fd);

/* ---- the caller holds the lock ---- */

/* Follows a change of the stored forwards; `changed` is that of struct rule_changes. Adds the UDP backends that it
 * removes to `removed`, whose flows the caller deletes when the firewall has changed. */
int backends__follow_rules(struct networks *all, json_t *changed, struct conntrack_routes *removed, struct error *err);
/* Brings the rules of each load balancer whose `changed` is set up to date. */
int backends__apply(struct networks *all, struct error *err);
/* Makes the thread look for probes that are due. */
void backends__wake(const struct networks *all);

/* ---- backend_service.c, address_probe.c ---- */
void address_probe__bind(struct host *host);
void backends__bind(struct host *host);

#endif
