/* See size_rules.h. */
#include "size_rules.h"

enum {
    US_PER_MS = 1000,
    BURST_MS = 1000,
    LASTING_MS = 5 * 60 * 1000,    /* a volume that nobody uses may be a replica, which is replaced sooner */
    RETRY_MS = 10 * 60 * 1000,     /* after a failure */
    IN_USE_MS = 6 * 3600 * 1000,   /* files can move between two volumes without changing the pool's usage */
    IDLE_MS = 24 * 3600 * 1000,    /* an administrator can write into the volume of a stopped instance */
    TOLERANCE_DIVISOR = 100,       /* of the volume's size */
    TOLERANCE_BYTES_MIN = 1 << 20, /* other programs write to the file system too */
};

static enum size_verdict due_if(bool is_due)
{
    return is_due ? SIZE_DUE : SIZE_KEPT;
}

enum size_verdict size_rules__decide(const struct size_evidence *evidence)
{
    const bool is_short = evidence->is_wanted && evidence->cost_ms < SIZE_SHORT_MS;
    const bool has_moved = evidence->moved_bytes > 0;
    const bool has_moved_much =
        evidence->moved_bytes >= TOLERANCE_BYTES_MIN && evidence->moved_bytes >= evidence->bytes / TOLERANCE_DIVISOR;
    if (!evidence->is_measured) {
        return due_if(evidence->is_wanted ||
                      (!evidence->is_frozen && (evidence->is_in_use || evidence->age_ms >= LASTING_MS)));
    }
    if (evidence->bytes < 0) {
        return due_if(is_short || evidence->age_ms >= RETRY_MS);
    }
    if (evidence->has_changed) {
        return SIZE_DUE;
    }
    /* Writes that btrfs still has in memory change neither the generation nor the used space. */
    const bool may_lag = evidence->has_generation && evidence->is_in_use && is_short;
    if (evidence->is_frozen || (!has_moved && !may_lag)) {
        return SIZE_UNCHANGED;
    }
    if (evidence->is_in_use && is_short) {
        return SIZE_DUE;
    }
    if (evidence->has_generation) {
        return SIZE_UNCHANGED;
    }
    if (evidence->is_in_use) {
        return due_if(has_moved_much || evidence->age_ms >= IN_USE_MS);
    }
    return has_moved_much && evidence->age_ms >= IDLE_MS ? SIZE_DUE : SIZE_UNCHANGED;
}

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

void size_budget__spend(struct size_budget *budget, int64_t now_us, int64_t spent_us, bool is_long)
{
    budget->paid_us = later(budget->paid_us, now_us - spent_us) + spent_us * SIZE_TIME_DIVISOR;
    if (is_long) {
        budget->long_turn_us = now_us + 2 * spent_us * SIZE_TIME_DIVISOR;
    }
}

int64_t size_budget__wait_ms(const struct size_budget *budget, int64_t now_us, bool is_long)
{
    const int64_t burst_us = (int64_t)BURST_MS * US_PER_MS * SIZE_TIME_DIVISOR;
    int64_t allowed_us = budget->paid_us - burst_us;
    if (is_long) {
        const int64_t half_us = budget->paid_us - burst_us / 2;
        allowed_us = later(allowed_us, half_us < budget->long_turn_us ? half_us : budget->long_turn_us);
    }
    return later((allowed_us - now_us) / US_PER_MS, 0);
}
