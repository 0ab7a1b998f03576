/* The arithmetic of leases, and the choice of replicas. Pure. Times are in milliseconds, and points in time are on the
 * caller's monotonic clock. */
#ifndef COVEY_SERVER_REPLICAS_RULES_H
#define COVEY_SERVER_REPLICAS_RULES_H

#include <stddef.h>
#include <stdint.h>

/* The length of a lease if a member counts as dead after `threshold_ms` of silence (0 = never). The lease and its
 * margin have ended by then, unless the threshold is too short for that. Returns 0 for an unlimited lease. */
int64_t lease_length(int64_t threshold_ms);
/* The time between the end of a lease and the first start of its instances elsewhere. It covers clock drift and
 * killing. */
int64_t lease_margin(int64_t length_ms);
/* The longest lease that a member may hold if it enforces one of `acting_ms` and is granted one of `given_ms`, which it
 * may never receive. 0 = unlimited. */
int64_t lease_longest(int64_t acting_ms, int64_t given_ms);

struct lease_facts {        /* about a member that gets no more leases */
    int64_t given_until_ms; /* the end of the last lease from this leader; 0 = none */
    int64_t led_since_ms;   /* earlier leaders granted none after this */
    int64_t longest_ms;     /* > 0 */
};
/* How long to wait until nothing runs under any of the member's leases. */
int64_t lease_rest(const struct lease_facts *facts, int64_t now_ms);

/* Chooses the members that get replicas: first those that already have one, then others in the offered order. `out` has
 * space for `wanted`. Returns how many were chosen. */
size_t replicas_choose(const uint64_t *offered, size_t offered_count, const uint64_t *holders, size_t holder_count,
                       size_t wanted, uint64_t *out);

bool members_contain(const uint64_t *list, size_t count, uint64_t one);

#endif
