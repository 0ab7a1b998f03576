/* Allows one operation at a time on an object. The locks exist only in the leader's memory: a new leader resumes the
 * operations and they lock again, and each of their steps is idempotent. Thread: any. */
#ifndef COVEY_SERVER_OPERATIONS_BUSY_H
#define COVEY_SERVER_OPERATIONS_BUSY_H

#include "proto/core/error.h"
#include <stdbool.h>
#include <stdint.h>

enum { BUSY_WAIT_MS = 10000 /* how long an operation waits for another one on the same object */ };
enum busy_noun {
    BUSY_INSTANCE,
    BUSY_VOLUME,
    BUSY_VOLUME_CONTENT, /* the content is being replaced, so nothing may attach the volume */
    BUSY_VOLUME_PLACE,   /* the volume is moving to another member, or must stay while it is attached */
};

/* Waits at most BUSY_WAIT_MS, then fails with FAILED_PRECONDITION `Instance is busy running a "x" operation`. `joins`
 * names an action that may run concurrently with this one, or is NULL. */
int busy_enter(enum busy_noun noun, int64_t id, const char *action, const char *joins, struct error *err);
void busy_leave(enum busy_noun noun, int64_t id);
bool busy_is(enum busy_noun noun, int64_t id);
bool busy_with(enum busy_noun noun, int64_t id, const char *action);

#endif
