/* See conflicts.h. */
#include "conflicts.h"

#include "proto/core/core.h"
#include "proto/core/hint.h"
#include <unistd.h>

enum { PAUSE_STEP_MS = 20, PAUSE_MS_MAX = 500 };

bool conflicts_retry(struct conflicts *conflicts, int status, struct error *err)
{
    if (status == STATUS_ALREADY_EXISTS && conflicts->may_create) {
        conflicts->may_create = false; /* a second refusal has another cause */
    } else if (status != STATUS_ABORTED) {
        return false;
    }
    conflicts->count++;
    if (conflicts->count == CONFLICTS_MAX) {
        error_hint(err, "other clients changed the object during each of %d attempts", CONFLICTS_MAX);
        return false;
    }
    *err = (struct error)ERROR_INIT;
    /* The pause is random, so that the clients that have lost do not meet again. */
    const unsigned grown_ms = conflicts->count * PAUSE_STEP_MS;
    usleep(random_u32() % (grown_ms < PAUSE_MS_MAX ? grown_ms : PAUSE_MS_MAX) * 1000);
    return true;
}
