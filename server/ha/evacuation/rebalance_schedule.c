/* See rebalance_schedule.h. The clock's time is divided into slots of the interval's length. A request's ID is derived
 * from its slot, so a new leader does not repeat the rebalance of its predecessor. */
#include "rebalance_schedule.h"

#include "fleet.h"
#include "proto/core/speedup.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/self_request.h"
#include <inttypes.h>

enum { MINUTE_MS = 60 * 1000, MILLISECOND_NS = 1000 * 1000 };

/* Only the controller thread uses this. */
static struct {
    int64_t interval_ms, slot;
} last;

/* Returns 0 while nothing may be scheduled. */
static int64_t read_interval_ms(void)
{
    const int64_t minutes = config_int("cluster.rebalance.interval");
    if (minutes == 0 || !daemon_clustered(the_daemon) || config_restore_unconfirmed()) {
        return 0;
    }
    return speedup_shorten(minutes * MINUTE_MS);
}

static int64_t current_slot(int64_t interval_ms)
{
    return interval_ms > 0 ? time_unix_ns() / MILLISECOND_NS / interval_ms : 0;
}

/* A new interval first applies to its next slot. */
static bool is_due(int64_t elapsed_ms)
{
    const int64_t interval_ms = read_interval_ms();
    const int64_t slot = current_slot(interval_ms);
    const bool due = interval_ms == last.interval_ms && slot != last.slot;
    last.interval_ms = interval_ms;
    last.slot = slot;
    return due;
}

/* Plans first, so that a balanced cluster has no operation in each slot. The operation measures and plans again. */
static int request_rebalance(int64_t interval_ms, struct arena *arena, struct error *err)
{
    const char *key = arena_printf(arena, "rebalance %" PRId64 " %" PRId64, interval_ms, current_slot(interval_ms));
    const struct fleet_limits limits = fleet_limits_read(true, arena);
    struct fleet fleet;
    const int status = fleet_plan(&fleet, &limits, arena, err);
    if (status != STATUS_OK || fleet.move_count == 0) {
        return status;
    }
    Covey__V1__RebalanceClusterRequest request = COVEY__V1__REBALANCE_CLUSTER_REQUEST__INIT;
    request.limited = true;
    const struct self_request call = {"covey.v1.Cluster", "RebalanceCluster", &request.base, key, .scheduled = true};
    return self_request_send(&call, arena, err);
}

static void run_schedule(void)
{
    const int64_t interval_ms = read_interval_ms();
    if (interval_ms == 0) {
        return;
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    const int status = request_rebalance(interval_ms, &arena, &err);
    arena_clear(&arena);
    if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) { /* the latter: a rebalance is still running */
        log_warn("rebalance.schedule", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
}

void rebalance_schedule_register(void)
{
    static const struct scheduler_job job = {
        .name = "rebalance", .is_due = is_due, .run = run_schedule, .settles = true};
    scheduler_add(&job);
}
