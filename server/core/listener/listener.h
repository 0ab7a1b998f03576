/* The member's network listeners. One port can carry both REST and gRPC: a connection whose TLS ClientHello offers ALPN h2 without http/1.1 is gRPC and is
 * given to the daemon's gRPC server, untouched; every other is REST and its socket is passed to the gateway (DIR/gateway.socket). So the rules
 * of spec/cluster.md 1.5 hold: core.https_address and cluster.https_address may be one address, or a wildcard may cover the other. */
#ifndef COVEY_SERVER_LISTENER_LISTENER_H
#define COVEY_SERVER_LISTENER_LISTENER_H

#include "server/core/base/daemon.h"

enum {
    LISTENER_HELLO_TIMEOUT_MS = 5000,
    LISTENER_PENDING_MAX = 1024, /* connections whose first bytes are awaited; beyond, the oldest is closed */
};

/* The thread and the gateway's control socket. `grpc` (rpc_server_tls) must live until listener_stop(). */
int listener_start(struct daemon *daemon, struct rpc_server *grpc, struct error *err);
/* Listens on exactly these canonical addresses ("" = none). Validates by binding first; on failure the former ones stay and *err says which:
 * `Cannot listen on network HTTPS socket "<a>": …` (core) or `Cannot listen on cluster HTTPS socket "<a>": …`. One that is missing already may stay missing. */
int listener_set(const char *core, const char *cluster, struct error *err);
/* Where metrics are served, "" = nowhere. On failure the former one stays, and *err says why. */
int listener_set_metrics(const char *address, struct error *err);
/* Listens where the configuration says, for a start; listen_again.c. */
int listener_open(struct daemon *daemon, struct error *err);
/* The addresses for listener_try(), without listening yet. */
void listener_want(const char *core, const char *cluster);
/* Listens on what can be had of the addresses that are wanted. An error tells of one that is missing. */
int listener_try(struct error *err);
/* The addresses that are wanted, copied. */
void listener_get(char *core, size_t core_size, char *cluster, size_t cluster_size);
/* Other descriptors of the listening sockets, -1 = none; they outlive listener_stop(). */
void listener_keep(int fds[2]);
/* The process of the gateway that came last for connections: it serves REST from then on. 0 = none yet. Any thread. */
int listener_gateway_pid(void);
void listener_stop(void);

#endif
