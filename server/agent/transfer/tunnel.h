/* Carries the bytes of a local socket over a call of MachineStreams.Tunnel, in both directions. Both ends of the call
 * run this code. Any thread. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_TUNNEL_H
#define COVEY_SERVER_AGENT_TRANSFER_TUNNEL_H

#include "proto/rpc/rpc.h"

struct tunnel;

/* Runs on the tunnel's thread after each piece that it has sent. The socket is not read meanwhile. */
struct tunnel_hook {
    void (*run)(void *ud); /* may be NULL */
    void *ud;
};

/* Creates the sockets between a tunnel and QEMU. */
int tunnel__make_pair(int *ours, int *theirs, struct error *err);
/* Takes the socket, after a failure too, and its own reference of the call. Returns NULL with an error. */
struct tunnel *tunnel__start(struct rpc_call *call, int socket, struct tunnel_hook hook, struct error *err);
/* Blocks until the call has ended. It ends when either side's socket has. */
void tunnel__wait(struct tunnel *tunnel);
bool tunnel__has_ended(struct tunnel *tunnel);
/* On the client: fails if the connection was lost. */
int tunnel__check(struct tunnel *tunnel, struct error *err);
/* Cancels the call, and closes the socket. Accepts NULL. */
void tunnel__destroy(struct tunnel *tunnel);

#endif
