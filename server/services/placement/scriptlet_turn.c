/* See scriptlet_turn.h. Thread: any that may block. */
#include "scriptlet_turn.h"
#include "proto/core/core.h"
#include <pthread.h>

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    pthread_cond_t released;
    uint64_t ticket;    /* of the latest holder */
    int64_t expires_ms; /* 0 when the turn is free */
} turn = {.lock = PTHREAD_MUTEX_INITIALIZER, .released = PTHREAD_COND_INITIALIZER};

uint64_t scriptlet_turn_take(void)
{
    const int64_t give_up_ms = time_mono_ms() + TURN_WAIT_MS;
    uint64_t ticket = 0;
    pthread_mutex_lock(&turn.lock);
    for (int64_t now_ms = time_mono_ms(); now_ms < give_up_ms; now_ms = time_mono_ms()) {
        if (now_ms >= turn.expires_ms) {
            ticket = ++turn.ticket;
            turn.expires_ms = now_ms + TURN_HOLD_MS;
            break;
        }
        struct timespec deadline;
        time_deadline(&deadline, (turn.expires_ms < give_up_ms ? turn.expires_ms : give_up_ms) - now_ms);
        pthread_cond_clockwait(&turn.released, &turn.lock, CLOCK_MONOTONIC, &deadline);
    }
    pthread_mutex_unlock(&turn.lock);
    return ticket;
}

void scriptlet_turn_release(uint64_t ticket)
{
    pthread_mutex_lock(&turn.lock);
    if (ticket != 0 && ticket == turn.ticket) {
        turn.expires_ms = 0;
        pthread_cond_signal(&turn.released);
    }
    pthread_mutex_unlock(&turn.lock);
}
