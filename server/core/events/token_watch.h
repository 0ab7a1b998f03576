/* Event streams end with the bearer token that opened them. The stock clients wait for their operations on such a
 * stream and fail if it closes. An expired stream that its client cannot resume therefore goes on with the events of
 * the account's own unfinished operations, and no others, until those have finished. */
#ifndef COVEY_SERVER_EVENTS_TOKEN_WATCH_H
#define COVEY_SERVER_EVENTS_TOKEN_WATCH_H

#include "covey/v1/event.pb-c.h"
#include "proto/rpc/rpc.h"

/* Ends the streams that are over. Call it every few seconds, from any thread. */
void token_watches_end_expired(void);

/* ---- for watchers.c, under the lock of the events ---- */
struct token_watch;
/* Returns NULL unless the caller has a bearer token. It borrows from the caller. */
struct token_watch *token_watch_create(const struct caller *caller, bool can_resume);
void token_watch_free(struct token_watch *watch); /* NULL is fine */
/* Notes an event that matches the stream's filter, and returns whether the stream gets it. True for NULL. */
bool token_watch_passes(struct token_watch *watch, const Covey__V1__Event *event);
bool token_watch_is_over(const struct token_watch *watch); /* false for NULL */

#endif
