/* Finds the instances whose protection a write may have changed, from the rows that it has changed. On the executor. */
#ifndef COVEY_SERVER_PROTECTION_TOUCHED_H
#define COVEY_SERVER_PROTECTION_TOUCHED_H

#include "storage/row_watch.h"

enum touch_kind {
    TOUCH_NONE,
    TOUCH_INSTANCE,
    TOUCH_PROFILE,
    TOUCH_VOLUME,
    TOUCH_PROJECT,
    TOUCH_TARGETS, /* a key of a backup target was removed */
    TOUCH_ACCESS,  /* a backup target has lost a key that backups need, or its encryption_key has changed */
    TOUCH_MEMBERS, /* the members, their groups or automatic failover have changed */
};

struct touch {
    enum touch_kind kind;
    int64_t id; /* the object's row, or 0 */
};

/* Returns TOUCH_NONE for a row that cannot affect any protection. It runs for every row that a request changes. */
struct touch touch_of_row(const struct changed_row *row);

struct id_list {
    int64_t *items;
    size_t count;
};

/* All other writes wait for the search. It therefore ends at a time, but not before so many steps. */
struct search_limit {
    int64_t until_ms; /* of time_mono_ms() */
    size_t steps_min;
    bool is_reached; /* the result: the list may lack instances */
};

/* Lists the IDs of the instances, each once, in `arena`. Some may exist in only one of the states. Sorts `touches`. */
int touched_instances(struct sql *before, struct sql *after, struct touch *touches, size_t count,
                      struct search_limit *limit, struct arena *arena, struct id_list *out, struct error *err);

#endif
