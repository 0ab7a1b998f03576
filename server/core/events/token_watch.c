/* See token_watch.h. token_watches_end_expired() is in watchers.c, which has the list. */
#include "token_watch.h"

#include "own_operations.h"
#include "proto/core/speedup.h"
#include "proto/rpc/account.h"

#include <stdlib.h>

/* A client opens the stream before it starts an operation, and its token may expire in between. */
enum { LIFE_S_MIN = 30 };

struct token_watch {
    struct own_operations *operations; /* NULL if the stream does not wait for operations */
    int64_t ends_at;                   /* Unix seconds */
};

static int64_t now_unix(void)
{
    return time_unix_ns() / 1000000000;
}

struct token_watch *token_watch_create(const struct caller *caller, bool can_resume)
{
    if (caller->account == NULL || !str_eq(caller->protocol, ACCOUNT_PROTOCOL)) {
        return NULL;
    }
    const int64_t earliest = now_unix() + speedup_shorten(LIFE_S_MIN);
    struct token_watch *watch = xcalloc(1, sizeof *watch);
    watch->operations = can_resume ? NULL : own_operations_create(caller);
    watch->ends_at = caller->account->expires_at > earliest ? caller->account->expires_at : earliest;
    return watch;
}

void token_watch_free(struct token_watch *watch)
{
    if (watch == NULL) {
        return;
    }
    own_operations_free(watch->operations);
    free(watch);
}

bool token_watch_passes(struct token_watch *watch, const Covey__V1__Event *event)
{
    if (watch == NULL) {
        return true;
    }
    const bool own = own_operations_follow(watch->operations, event);
    return own || now_unix() < watch->ends_at;
}

bool token_watch_is_over(const struct token_watch *watch)
{
    return watch != NULL && !own_operations_are_running(watch->operations) && now_unix() >= watch->ends_at;
}
