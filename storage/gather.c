/* See gather.h. */
#include "gather.h"

size_t gather_goal(const struct gather *gather, size_t max)
{
    if (gather->writers < GATHER_MANY) {
        return gather->writers > 0 && gather->doubts == 0 ? gather->writers : 1;
    }
    return gather->batches >= GATHER_COUNT_EVERY ? max : gather->writers / 2;
}

int64_t gather_left_us(const struct gather *gather, size_t queued, size_t max, int64_t now_us)
{
    const int64_t quiet_us = gather->stirred_us + GATHER_QUIET_US, long_us = gather->began_us + GATHER_LONG_US;
    const int64_t left = (gather->writers < GATHER_MANY && long_us < quiet_us ? long_us : quiet_us) - now_us;
    return queued >= gather_goal(gather, max) || left < 0 ? 0 : left;
}

void gather_came(struct gather *gather, size_t queued, int64_t now_us)
{
    gather->stirred_us = now_us;
    if (queued == 1) {
        gather->began_us = now_us;
    }
}

void gather_taken(struct gather *gather, size_t count, size_t max)
{
    const bool in_vain = count < gather_goal(gather, max);
    const bool counted = gather->batches >= GATHER_COUNT_EVERY || in_vain;
    if (gather->doubts > 0) {
        gather->doubts--;
    } else if (in_vain && gather->writers < GATHER_MANY) {
        gather->doubts = GATHER_DOUBTS;
    }
    gather->batches = counted ? 0 : gather->batches + 1;
    if (counted || count > gather->writers) {
        gather->writers = count;
    }
    gather->under_way = count;
}

void gather_ended(struct gather *gather, size_t queued, int64_t now_us)
{
    if (gather->under_way + queued > gather->writers) {
        gather->writers = gather->under_way + queued;
    }
    gather->began_us = gather->stirred_us = now_us;
}
