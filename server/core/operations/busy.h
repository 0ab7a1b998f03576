/* One operation at a time on an object. In memory of the leader: a new leader takes operations up one by one again, and
 * every step of them is idempotent. Thread: any. */
#ifndef COVEY_SERVER_OPERATIONS_BUSY_H
#define COVEY_SERVER_OPERATIONS_BUSY_H

#include "proto/core/error.h"
#include <stdbool.h>
#include <stdint.h>

enum { BUSY_WAIT_MS = 10000 /* how long an operation waits for another one on the same object */ };
enum busy_noun {
    BUSY_INSTANCE,
    BUSY_VOLUME,
    BUSY_VOLUME_CONTENT, /* it is about to be replaced: nothing may attach it (server/services/volumes/hold.c) */
    BUSY_VOLUME_PLACE,   /* it goes to another member, or stays while it is attached (server/services/volumes/remote.c) */
};

/* Waits at most BUSY_WAIT_MS, then FAILED_PRECONDITION `Instance is busy running a "x" operation`. `joins`: an action
 * that goes on beside this one; NULL = none. */
int busy_enter(enum busy_noun noun, int64_t id, const char *action, const char *joins, struct error *err);
void busy_leave(enum busy_noun noun, int64_t id);
bool busy_is(enum busy_noun noun, int64_t id);
bool busy_with(enum busy_noun noun, int64_t id, const char *action);

#endif
