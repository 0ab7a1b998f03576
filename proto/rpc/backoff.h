/* A channel whose connection failed waits up to a second before it connects again, and its calls fail meanwhile. */
#ifndef COVEY_RPC_BACKOFF_H
#define COVEY_RPC_BACKOFF_H

struct rpc_channel;

/* Ends that wait, for a peer that is known to be back. No effect on a working connection. Thread: any. */
void rpc_channel_end_backoff(struct rpc_channel *channel);

#endif
