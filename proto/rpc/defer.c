/* See defer.h. Each thread has its own list, and nothing here can fail. */
#include "defer.h"
#include "rpc_private.h"
#include <string.h>

static thread_local struct {
    bool gathers;
    unsigned events;
    size_t count;
    struct {
        void (*fn)(void *ud);
        void *ud;
    } works[RPC_DEFER_WORKS_MAX];
} deferred;

enum rpc_defer rpc_defer(void (*fn)(void *ud), void *ud)
{
    if (!deferred.gathers) {
        return RPC_DEFER_NOT;
    }
    for (size_t i = 0; i < deferred.count; i++) {
        if (deferred.works[i].fn == fn && deferred.works[i].ud == ud) {
            return RPC_DEFER_ALREADY;
        }
    }
    if (deferred.count == RPC_DEFER_WORKS_MAX) {
        return RPC_DEFER_NOT;
    }
    deferred.works[deferred.count].fn = fn;
    deferred.works[deferred.count++].ud = ud;
    return RPC_DEFER_BOOKED;
}

bool rpc_defer_enable(bool gathers)
{
    bool before = deferred.gathers;
    deferred.gathers = gathers;
    if (!gathers) {
        defer__run();
    }
    return before;
}

bool defer__waits(void)
{
    return deferred.count > 0;
}

void defer__event(void)
{
    if (deferred.count > 0 && ++deferred.events >= RPC_DEFER_EVENTS_MAX) {
        defer__run();
    }
}

void defer__run(void)
{
    deferred.events = 0;
    while (deferred.count > 0) { /* a function may defer another function, or itself */
        void (*fn)(void *ud) = deferred.works[0].fn;
        void *ud = deferred.works[0].ud;
        deferred.count--;
        memmove(&deferred.works[0], &deferred.works[1], deferred.count * sizeof deferred.works[0]);
        fn(ud);
    }
}
