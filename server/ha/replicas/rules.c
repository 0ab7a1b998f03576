#include "rules.h"

enum {
    LEASE_MS_MAX = 60000, /* a longer lease would only delay a failover after a leader change */
    LEASE_MS_MIN = 1000,
    KILL_MS = 2000,  /* to find and kill the containers on a busy host */
    DRIFT_PART = 20, /* one clock may be up to 1/20 faster than another */
};

int64_t lease_margin(int64_t length_ms)
{
    return KILL_MS + length_ms / DRIFT_PART;
}

int64_t lease_length(int64_t threshold_ms)
{
    if (threshold_ms <= 0) {
        return 0;
    }
    const int64_t length = (threshold_ms - KILL_MS) * DRIFT_PART / (DRIFT_PART + 1);
    return length < LEASE_MS_MIN ? LEASE_MS_MIN : length > LEASE_MS_MAX ? LEASE_MS_MAX : length;
}

int64_t lease_longest(int64_t acting_ms, int64_t given_ms)
{
    if (acting_ms == 0 || given_ms == 0) {
        return 0;
    }
    return acting_ms > given_ms ? acting_ms : given_ms;
}

int64_t lease_rest(const struct lease_facts *facts, int64_t now_ms)
{
    const int64_t former = facts->led_since_ms + facts->longest_ms;
    const int64_t last = facts->given_until_ms > former ? facts->given_until_ms : former;
    const int64_t rest = last + lease_margin(facts->longest_ms) - now_ms;
    return rest > 0 ? rest : 0;
}

bool members_contain(const uint64_t *list, size_t count, uint64_t one)
{
    for (size_t i = 0; i < count; i++) {
        if (list[i] == one) {
            return true;
        }
    }
    return false;
}

size_t replicas_choose(const uint64_t *offered, size_t offered_count, const uint64_t *holders, size_t holder_count,
                       size_t wanted, uint64_t *out)
{
    size_t count = 0;
    for (int round = 0; round < 2; round++) {
        for (size_t i = 0; i < offered_count && count < wanted; i++) {
            const bool holds = members_contain(holders, holder_count, offered[i]);
            if (holds == (round == 0) && !members_contain(out, count, offered[i])) {
                out[count++] = offered[i];
            }
        }
    }
    return count;
}
