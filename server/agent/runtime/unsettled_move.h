/* The record of a live move that the leader has not decided yet, in the instance's run-time directory. While it exists,
 * the other member may have the current copy, so this one must not run. Any thread. */
#ifndef COVEY_SERVER_AGENT_RUNTIME_UNSETTLED_MOVE_H
#define COVEY_SERVER_AGENT_RUNTIME_UNSETTLED_MOVE_H

#include "runtime.h"

/* The record is an object whose "move" is the attempt's ID. Returns NULL if there is none; the caller releases it. */
json_t *unsettled_move__read(const struct host *host, const char *key);
/* Both block until the change is on disk. */
int unsettled_move__write(const struct host *host, const char *key, const json_t *record, struct error *err);
int unsettled_move__remove(const struct host *host, const char *key, struct error *err);
/* Fails with FAILED_PRECONDITION if there is a record of another move than this one, which may be NULL. */
int unsettled_move__admit(const struct host *host, const char *key, const char *move, struct error *err);
/* Before a change of the hardware, which must stay the same on both members. Fails with UNAVAILABLE and CAUSE_BUSY, so
 * that the leader applies a profile's change later. */
int unsettled_move__admit_change(const struct host *host, const char *key, struct error *err);

#endif
