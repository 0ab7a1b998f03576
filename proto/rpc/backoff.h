/* When a channel connects. A new channel waits for its first call. A channel whose connection failed waits up to a
 * second before it connects again, and its calls fail meanwhile. */
#ifndef COVEY_RPC_BACKOFF_H
#define COVEY_RPC_BACKOFF_H

struct identity;
struct rpc_channel;

/* Like rpc_channel_unix() and rpc_channel_tls(), which give each attempt to connect two seconds. */
struct rpc_channel *rpc_channel_unix_within(const char *path, int connect_ms);
struct rpc_channel *rpc_channel_tls_within(const char *address, const char *fingerprint, const char *alt_fingerprint,
                                           const struct identity *identity, int connect_ms);

/* Starts to connect before the first call, and does not wait for the outcome. Thread: any. */
void rpc_channel_connect(struct rpc_channel *channel);
/* Ends the wait after a failure, for a peer that is known to be back. No effect on a working connection.
 * Thread: any. */
void rpc_channel_end_backoff(struct rpc_channel *channel);

#endif
