/* A further reason to end the calls of route.h, for the thread that sets it. */
#ifndef COVEY_SERVER_SERVICES_TRANSFER_ROUTE_GUARD_H
#define COVEY_SERVER_SERVICES_TRANSFER_ROUTE_GUARD_H

#include "proto/core/error.h"

#include <stdint.h>

struct route_guard {
    /* Runs before each call to a member, and repeatedly while the call waits. A failure ends the call, and must be
     * repeated by the next check, whose error the call returns. */
    int (*check)(void *ud, uint64_t member, struct error *err);
    void *ud;
};
/* Borrows the guard until it is replaced. NULL removes it. */
void route_guard_set(const struct route_guard *guard);

#endif
