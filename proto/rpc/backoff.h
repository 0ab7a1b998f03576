/* When a channel connects. A new channel waits for its first call. A channel whose connection failed waits up to a
 * second before it connects again, and its calls fail meanwhile. */
#ifndef COVEY_RPC_BACKOFF_H
#define COVEY_RPC_BACKOFF_H

struct rpc_channel;

/* Starts to connect before the first call, and does not wait for the outcome. Thread: any. */
void rpc_channel_connect(struct rpc_channel *channel);
/* Ends the wait after a failure, for a peer that is known to be back. No effect on a working connection.
 * Thread: any. */
void rpc_channel_end_backoff(struct rpc_channel *channel);

#endif
