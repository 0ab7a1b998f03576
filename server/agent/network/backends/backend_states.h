/* What this member knows about the backends of the overlays' load balancers, and when it probes them next. See
 * docs/design/load-balancers.md. No input or output; the caller serializes all calls and supplies the time. */
#ifndef COVEY_SERVER_AGENT_NETWORK_BACKEND_STATES_H
#define COVEY_SERVER_AGENT_NETWORK_BACKEND_STATES_H

#include "server/model/networks/balancer_rules.h"

#include <jansson.h>
#include <uthash.h>

enum backend_state {
    BACKEND_ONLINE,
    BACKEND_UNKNOWN,  /* its first probe has not ended */
    BACKEND_DRAINING, /* its instance is about to stop */
    BACKEND_AWAITED,  /* it is new or was stopped, and gets connections after its first answer */
    BACKEND_FAILED,   /* it has failed its health check, and needs healthcheck.success_count answers */
};

/* One port of a backend. */
struct backend {
    char *key; /* that of its struct balancer_endpoint */
    char address[SUBNET_TEXT_MAX];
    bool udp;
    int port;
    enum backend_state state;
    int64_t streak;        /* the probes in a row that speak for another state */
    int64_t since_ms;      /* when it got its state */
    int64_t due_ms;        /* of the next probe; INT64_MAX while one runs, or if it needs none */
    int64_t held_until_ms; /* it does not become online before this */
    uint64_t held_term;    /* of the leader that holds it, or 0 */
    uint64_t serial;       /* changes when the result of a running probe must not count */
    UT_hash_handle hh;
};

struct balancer_state {
    char *key, *network, *listen;
    struct balancer_settings settings;
    struct backend *backends;
    bool changed; /* a backend's rank has changed since the caller last cleared this */
    UT_hash_handle hh;
};

/* Starts as zeros. */
struct backend_states {
    struct balancer_state *balancers;
    uint64_t serial;
};

/* Makes the backends match a valid load balancer; NULL forgets it. Those that it had before keep their states. */
void backend_states_update(struct backend_states *states, const char *network, const char *listen,
                           const Covey__V1__NetworkLoadBalancer *balancer, int64_t now_ms);
void backend_states_clear(struct backend_states *states);
/* Both return NULL if there is none, and the second also for a NULL `balancer`. */
struct balancer_state *backend_states_find(const struct backend_states *states, const char *network,
                                           const char *listen);
struct backend *backend_find(const struct balancer_state *balancer, const char *key);

/* The backends that do not get connections, as a new JSON object, so that a restarted daemon does not use them. */
json_t *backend_states_save(const struct backend_states *states);
void backend_states_restore(struct backend_states *states, const json_t *saved, int64_t now_ms);

/* A port sends its connections to its backends with the lowest rank, so it has some even if all seem to be down. */
int backend_rank(const struct backend *backend);
/* "online", "unknown", "draining" or "offline". */
const char *backend_status(const struct backend *backend);

/* Call when a probe begins. Returns the time after which it has failed. */
int64_t backend_begin_probe(const struct balancer_state *balancer, struct backend *backend);
void backend_end_probe(struct balancer_state *balancer, struct backend *backend, bool answered, int64_t begun_ms,
                       int64_t now_ms);
void backend_drain(struct backend_states *states, struct balancer_state *balancer, struct backend *backend,
                   int64_t hold_ms, int64_t now_ms);
/* The backends that the leaders before `term` hold become online with their next answer. */
void backend_states_end_stale_drains(struct backend_states *states, uint64_t term);
/* Its instance has stopped or started, or has refused to stop. */
void backend_release(struct backend_states *states, struct balancer_state *balancer, struct backend *backend,
                     int64_t now_ms);

#endif
