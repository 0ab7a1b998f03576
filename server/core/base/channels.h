/* Channels to members beyond member_channel() (daemon.h): who was moved, who was located. Thread: any. */
#ifndef COVEY_SERVER_BASE_CHANNELS_H
#define COVEY_SERVER_BASE_CHANNELS_H

#include "daemon.h"

enum { ADDRESS_MAX = 300 }; /* bytes of a canonical address, with its end */

/* For the agent's transfers. Its connection is not that of member_channel(), so no other call queues behind their data.
 * NULL on a server that is not clustered. */
struct rpc_channel *member_channel_by_address(struct daemon *daemon, const char *address);
void members_forget_channels(void);
/* A member proved who it is and says where it is reached: used for it at once, until a view has another address than before. Ignored unless it is a
 * concrete address that no other member has. In any case, a failed channel to the member reconnects without delay. */
void member_located(struct daemon *daemon, uint64_t id, const char *address);
void member_reconnect(uint64_t id); /* the next call does not wait until a failed connection may be tried again */
void member_moved(uint64_t id); /* the view has another address than before */
/* ALREADY_EXISTS when another member of the view has this address. */
int address_check(const struct view *view, uint64_t member, const char *text, struct error *err);

#endif
