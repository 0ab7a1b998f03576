/* See wear.h. */
#include "wear.h"

#include "server/model/schedule.h"
#include "server/model/storage/pool_fill.h"
#include "server/model/storage/xfs_pools.h"
#include <inttypes.h>

enum {
    MINUTES_PER_DAY = 24 * 60,
    COMMIT_BYTES = 13 << 18,  /* on each host, for the update of one line; from tests/bench/run short-loss-wear */
    CHANGE_BYTES = 144 << 10, /* the same on XFS */
};
#define NOTABLE_BYTES_PER_DAY (INT64_C(1) << 30)
#define HEAVY_BYTES_PER_DAY (INT64_C(20) << 30)
#define ADVICE "A dir pool on XFS, or a longer interval between updates, writes less."

enum update_cost protection__update_cost(const Covey__Internal__V1__PoolSpec *pool, bool has_snapshots)
{
    if (str_eq(pool->driver, "btrfs")) {
        return UPDATE_COSTS_COMMITS;
    }
    if (pool_is_xfs(pool)) {
        return UPDATE_COSTS_JOURNAL;
    }
    return has_snapshots ? UPDATE_COSTS_CHANGES : UPDATE_COSTS_COPY;
}

int64_t protection__updates_per_day(const char *schedule)
{
    if (schedule_within_s(schedule) > 0) {
        return (int64_t)MINUTES_PER_DAY * 60 / schedule_within_s(schedule);
    }
    int64_t count = 0;
    for (int64_t minute = 0; minute < MINUTES_PER_DAY; minute++) {
        count += schedule_due_in(NULL, schedule, minute, 0);
    }
    return count;
}

static void describe_copies(Covey__V1__ProtectionStep *shown, struct replica_wear wear, struct arena *arena)
{
    const int64_t daily_bytes = wear.bytes * (int64_t)wear.hosts * wear.updates_per_day;
    const char *amount =
        daily_bytes > 0 ? arena_printf(arena, ": up to %s a day", pool_fill_size_text(daily_bytes, arena)) : "";
    const char *text = arena_printf(
        arena, "However small a change is, each update writes all its files in pool %s again on %zu hosts%s. " ADVICE,
        wear.pool, wear.hosts, amount);
    if (daily_bytes >= HEAVY_BYTES_PER_DAY) {
        ADD_TEXT(shown, warnings, arena, "%s", text);
    } else if (daily_bytes >= NOTABLE_BYTES_PER_DAY || (wear.bytes == 0 && wear.updates_per_day > 1)) {
        ADD_TEXT(shown, effects, arena, "%s", text);
    }
}

/* ZFS gets the figure of btrfs, because its updates also end several transactions of the whole pool. */
static void describe_frequent(Covey__V1__ProtectionStep *shown, struct replica_wear wear, struct arena *arena)
{
    const bool is_xfs = wear.cost == UPDATE_COSTS_JOURNAL;
    const int64_t bytes = (is_xfs ? CHANGE_BYTES : COMMIT_BYTES) * (int64_t)wear.hosts;
    ADD_TEXT(shown, effects, arena,
             "However small a change is, each update in pool %s writes %s %s on its %zu hosts together: about %s a day "
             "if it keeps changing. A longer loss writes less.",
             wear.pool, is_xfs ? "about" : "an estimated", pool_fill_size_text(bytes, arena), wear.hosts,
             pool_fill_size_text(bytes * wear.updates_per_day, arena));
}

void protection__describe_wear(Covey__V1__ProtectionStep *shown, struct replica_wear wear, struct arena *arena)
{
    const int64_t commit_bytes = COMMIT_BYTES * (int64_t)wear.hosts;
    if (wear.cost == UPDATE_COSTS_COPY) {
        describe_copies(shown, wear, arena);
    } else if (wear.cost == UPDATE_COSTS_COMMITS && commit_bytes * wear.updates_per_day >= NOTABLE_BYTES_PER_DAY) {
        ADD_TEXT(shown, effects, arena,
                 "However small a change is, each update in the btrfs pool %s writes about %s on its %zu hosts "
                 "together: about %s a day if it keeps changing. " ADVICE,
                 wear.pool, pool_fill_size_text(commit_bytes, arena), wear.hosts,
                 pool_fill_size_text(commit_bytes * wear.updates_per_day, arena));
    } else if (wear.cost != UPDATE_COSTS_COMMITS && wear.updates_per_day > MINUTES_PER_DAY) {
        describe_frequent(shown, wear, arena);
    }
}
