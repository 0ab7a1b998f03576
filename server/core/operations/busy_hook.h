/* Lets a service delay the operations that lock its objects (busy.h). */
#ifndef COVEY_SERVER_OPERATIONS_BUSY_HOOK_H
#define COVEY_SERVER_OPERATIONS_BUSY_HOOK_H

#include "busy.h"

/* At startup, once for a noun. busy_enter() calls `fn`, which may block, after it has taken the lock. */
void busy_on_enter(enum busy_noun noun, void (*fn)(int64_t id, const char *action));

#endif
