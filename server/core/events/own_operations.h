/* The unfinished operations that the client of an event stream has requested, as far as the stream has reported them.
 * The stock clients open a stream before each command, wait on it for the command's operation, and fail if it closes.
 * For watchers.c and token_watch.c, under the lock of the events. */
#ifndef COVEY_SERVER_CORE_EVENTS_OWN_OPERATIONS_H
#define COVEY_SERVER_CORE_EVENTS_OWN_OPERATIONS_H

#include "covey/v1/event.pb-c.h"
#include "proto/rpc/rpc.h"

struct own_operations;
/* Borrows from the caller. The other functions take NULL for a stream that waits for no operations. */
struct own_operations *own_operations_create(const struct caller *caller);
void own_operations_free(struct own_operations *own);
/* Takes an event that matches the stream's filter. Returns whether it reports an operation of this client. */
bool own_operations_follow(struct own_operations *own, const Covey__V1__Event *event);
bool own_operations_are_running(const struct own_operations *own);

#endif
