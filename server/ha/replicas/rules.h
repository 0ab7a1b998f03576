/* Leases and choices, as numbers. Pure. All times in milliseconds; those with an origin by the monotonic clock of whoever
 * judges. */
#ifndef COVEY_SERVER_REPLICAS_RULES_H
#define COVEY_SERVER_REPLICAS_RULES_H

#include <stddef.h>
#include <stdint.h>

/* How long a lease lasts when a member counts as dead after `threshold_ms` of silence (0 = never): it has run out by
 * then, with its margin, as long as the threshold is not shorter than is possible. 0 = without end. */
int64_t lease_length(int64_t threshold_ms);
/* From the end of a lease to the first moment at which others may start its instances: for clocks that go differently,
 * and for killing. */
int64_t lease_margin(int64_t length_ms);
/* The longest lease that a member may have when it acts by one of `acting_ms` and is given another one: it may never
 * hear of the second. 0 = one without end. */
int64_t lease_longest(int64_t acting_ms, int64_t given_ms);

struct lease_facts {        /* of a member that gets no lease any more */
    int64_t given_until_ms; /* by this leader; 0 = none */
    int64_t led_since_ms;   /* leaders before this one gave none later */
    int64_t longest_ms;     /* > 0 */
};
/* How long to wait from now on until nothing runs by any of its leases. 0 = at once. */
int64_t lease_rest(const struct lease_facts *facts, int64_t now_ms);

/* Which members are to have replicas: those that have one already, then others in the order in which they are offered.
 * `out` has room for `wanted`; the number of those found. */
size_t replicas_choose(const uint64_t *offered, size_t offered_count, const uint64_t *holders, size_t holder_count,
                       size_t wanted, uint64_t *out);

struct replica_place {
    uint64_t member;
    int64_t taken_ns;
};
/* From when the instance goes on, if only offered members may take it: the newest that one of them has. 0 = none. */
int64_t replicas_newest(const uint64_t *offered, size_t offered_count, const struct replica_place *places,
                        size_t place_count);

#endif
