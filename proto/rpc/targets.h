/* Lets a program supply the IP addresses of host names, which gRPC otherwise resolves itself. */
#ifndef COVEY_RPC_TARGETS_H
#define COVEY_RPC_TARGETS_H

struct rpc_channel;

/* Returns a gRPC target for "host:port", which the caller frees, or NULL to leave the name to gRPC. Must not block. */
typedef char *(*rpc_target_source)(const char *address);
/* Applies to all later TLS channels. A channel keeps its target for life. Call it before the first one exists. */
void rpc_set_target_source(rpc_target_source source);
/* Whether the channel has a working connection. Thread: any. */
bool rpc_channel_is_connected(struct rpc_channel *channel);

#endif
