/* The conditions that this process has found. They are kept in memory, so they need neither a leader nor disk space,
 * and a restarted daemon has none until it finds them again. There is at most one for each kind, object and part.
 *
 * Any thread may call these functions, with any lock held. They never block and copy what they keep. Repeating a call
 * costs a lookup and writes nothing. server/core/warnings/README.md has an example. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_CONDITIONS_H
#define COVEY_SERVER_AGENT_SYSTEM_CONDITIONS_H

#include "server/model/conditions.h"

/* Adds the condition, or replaces its cause, fix and culprit. */
void condition_set(const struct condition *condition);
/* Removes the condition if it is set. Its cause and fix are ignored. */
void condition_clear(const struct condition *condition);
/* Removes the conditions about an object, whatever their part and member: those of `object->kind`, or all if that is
 * 0. Call this when the object is deleted or renamed, or leaves this member. */
void conditions_clear_object(const struct condition *object);
/* For a check that sees all objects at once: the elements of `list` that have this kind become its only conditions. */
void conditions_replace(enum warning_kind kind, bool by_leader, const struct condition *list, size_t count);
/* The same for a check of the leader that needs several readings to confirm a fault. Until its first result that
 * `is_complete`, the warnings that a former leader has left of this kind stay. The kind must be `periodic`. */
void conditions_replace_so_far(enum warning_kind kind, const struct condition *list, size_t count, bool is_complete);

/* ---- for the code that publishes conditions ---- */

struct condition_list {
    struct condition *items; /* no text is NULL */
    size_t count;
    uint64_t unchecked_kinds;      /* a bit for each periodic kind that conditions_replace() has not been called for */
    uint64_t unchecked_high_kinds; /* the same for kinds from 64 */
};
struct condition_list conditions_list(bool by_leader, struct arena *arena);
bool conditions_exist(void);
/* Forgets what this member found as the leader. */
void conditions_end_leadership(void);
/* `changed` is called after every change, on the caller's thread, and must not block. */
void conditions_watch(void (*changed)(void));

#endif
