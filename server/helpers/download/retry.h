/* The policy for repeating HTTP requests after a transient fault. Pure. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_RETRY_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_RETRY_H

#include <stdint.h>

enum {
    RETRY_LOOKUP_MS = 3000,     /* a client waits for the answer, and a failure loses no work */
    RETRY_TRANSFER_MS = 120000, /* outlasts the restart of a server */
    RETRY_PAUSE_MS_MIN = 250,
    RETRY_PAUSE_MS_MAX = 8000,
    RETRY_NEVER = -1,
};

/* A series of failures without progress. */
struct retry {
    int64_t until_ms; /* no attempt begins later */
    int64_t pause_ms; /* 0 at first */
};

bool retry_status_is_transient(int64_t http_status);
/* Returns the pause before the next attempt, or RETRY_NEVER. `retry_after_s` is the server's request, or 0. `random`
 * keeps clients that failed together from returning together. */
int64_t retry_next_pause_ms(struct retry *retry, int64_t now_ms, int64_t retry_after_s, uint32_t random);

#endif
