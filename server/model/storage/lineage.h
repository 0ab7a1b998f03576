/* Says which writes a copy of an instance has, without any clock. See docs/design/failover.md. Pure.
 *
 * A history is the sequence of writes to an instance. A new one begins whenever the instance continues from another
 * copy. A lineage lists the histories that a copy has passed through, oldest first, and how far it has followed each:
 *
 *   0:1.7 f3a9:1.12    history 0 up to position 7 of epoch 1, and then history f3a9 up to position 12
 *   0:1.7 f3a9         the same, with all writes of f3a9; an instance's own lineage ends like this
 */
#ifndef COVEY_SERVER_MODEL_LINEAGE_H
#define COVEY_SERVER_MODEL_LINEAGE_H

#include "proto/core/core.h"

#define LINEAGE_FIRST "0" /* of an instance that has never continued from another copy */

/* A lineage forgets older histories. A copy from one of those then compares as LINEAGE_UNKNOWN, and is kept. */
enum { LINEAGE_HISTORIES_MAX = 16 };

struct lineage_position {
    int64_t epoch; /* of the database, whose restore sets the count back; 0 for a replica from version 0.5 or earlier */
    int64_t count;
};

enum lineage_relation {
    LINEAGE_SAME,
    LINEAGE_ANCESTOR,   /* the other copy has all its writes, and more */
    LINEAGE_DESCENDANT, /* it has all writes of the other copy, and more */
    LINEAGE_DIVERGED,   /* each has writes that the other lacks */
    LINEAGE_UNKNOWN,    /* they have no history in common, or one lineage is NULL or malformed */
};

/* What `one` is to `other`. */
enum lineage_relation lineage_compare(const char *one, const char *other);
/* Whether `whole` has all writes of `part`, and may therefore replace it. */
bool lineage_contains(const char *whole, const char *part);
/* Whether `one` has left the history in which `other` still is, as an instance does in a failover. */
bool lineage_succeeds(const char *one, const char *other);

/* The lineage of a copy that is taken from an instance with the lineage `own`. */
const char *lineage_at(const char *own, struct lineage_position position, struct arena *arena);
/* The lineage of the instance from which this copy was taken. */
const char *lineage_of_source(const char *copy, struct arena *arena);
/* The lineage of an instance that continues from this copy. `history` is a new ID without spaces and colons. */
const char *lineage_branch(const char *copy, const char *history, struct arena *arena);

#endif
