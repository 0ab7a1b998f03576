/* Defers work until a completion-queue thread has handled all pending events. Calls that arrive together then continue
 * together: in one message to the next member, and in one log entry. */
#ifndef COVEY_RPC_DEFER_H
#define COVEY_RPC_DEFER_H

enum {
    RPC_DEFER_EVENTS_MAX = 64, /* deferred work runs after this many events even if more are pending */
    RPC_DEFER_WORKS_MAX = 8,   /* distinct deferred functions per thread; further ones get RPC_DEFER_NOT */
};

enum rpc_defer {
    RPC_DEFER_NOT,     /* this thread does not defer: the caller runs the function now */
    RPC_DEFER_BOOKED,  /* fn(ud) will run on this thread */
    RPC_DEFER_ALREADY, /* already deferred; it runs once for both requests */
};

/* Takes no lock and runs nothing. */
enum rpc_defer rpc_defer(void (*fn)(void *ud), void *ud);
/* Enables or disables deferring on this thread, and returns the previous setting. Queue threads have it enabled.
 * Disabling runs the deferred work. */
bool rpc_defer_enable(bool gathers);

#endif
