/* See send_turn.h. */
#include "send_turn.h"

#include "proto/core/cleanup.h"
#include "queue.h"
#include "replicas.h"
#include "server/core/base/names.h"
#include "server/core/operations/interrupt.h"
#include <inttypes.h>
#include <stdatomic.h>

enum {
    TURN_MS = 24 * 3600 * 1000,
    TURN_POLL_MS = 100,
    PASSED_MAX = OPERATION_RUNNING_MAX / 4, /* each such update keeps a worker */
};

static atomic_int passed_count;

int replicas_lock(const char *uuid, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + TURN_MS;
    while (name_lock(REPLICAS_LOCK, uuid, ERROR_IGNORED) != STATUS_OK) { /* each try waits */
        if (!daemon_leads(the_daemon)) {
            return error_set(err, STATUS_UNAVAILABLE, "This member is no longer the leader");
        }
        if (time_mono_ms() >= until_ms) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Another update or verification of the instance's replicas has run for more than a day");
        }
    }
    return STATUS_OK;
}

/* Unlike the wait for the lock itself, this one can be cancelled. */
static int await_unlocked(const struct op *op, const char *name, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + TURN_MS;
    while (name_locked(REPLICAS_LOCK, name) && !op_cancelled(op) && time_mono_ms() < until_ms) {
        if (!daemon_leads(the_daemon) || !background_pause(TURN_POLL_MS)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
    }
    return op_check_cancelled(op, err);
}

static void end_pass(struct replica_turn *turn)
{
    if (turn->is_passed) {
        turn->is_passed = false;
        atomic_fetch_sub(&passed_count, 1);
    }
}

int replica_turn_take(struct replica_turn *turn, struct error *err)
{
    if (!turn->is_held &&
        (await_unlocked(turn->op, turn->uuid, err) != STATUS_OK || replicas_lock(turn->uuid, err) != STATUS_OK)) {
        return (int)err->code;
    }
    turn->is_held = true;
    end_pass(turn);
    return STATUS_OK;
}

void replica_turn_release(struct replica_turn *turn)
{
    if (turn->is_held) {
        turn->is_held = false;
        name_unlock(REPLICAS_LOCK, turn->uuid);
    }
    end_pass(turn);
}

void replica_turn_pass(struct replica_turn *turn, bool is_updated)
{
    if (atomic_fetch_add(&passed_count, 1) >= PASSED_MAX) {
        atomic_fetch_sub(&passed_count, 1);
        return;
    }
    replica_turn_release(turn);
    turn->is_passed = true;
    replicas_queue_release(turn->instance, op_uuid(turn->op), is_updated);
}

/* The caller frees the result. copies_remove_in() waits for this lock too. */
static char *name_transfer(const char *uuid, uint64_t member)
{
    return xasprintf("%s/%" PRId64, uuid, (int64_t)member);
}

int replica_turn_await(struct replica_turn *turn, uint64_t member, struct error *err)
{
    AUTO(free_memory) char *name = name_transfer(turn->uuid, member);
    replica_turn_release(turn);
    return await_unlocked(turn->op, name, err) == STATUS_OK ? replica_turn_take(turn, err) : (int)err->code;
}

int replica_transfer_begin(const char *uuid, uint64_t member, struct error *err)
{
    AUTO(free_memory) char *name = name_transfer(uuid, member);
    return name_lock(REPLICAS_LOCK, name, err);
}

void replica_transfer_end(const char *uuid, uint64_t member)
{
    AUTO(free_memory) char *name = name_transfer(uuid, member);
    name_unlock(REPLICAS_LOCK, name);
}

bool replica_transfer_runs(const char *uuid, uint64_t member)
{
    AUTO(free_memory) char *name = name_transfer(uuid, member);
    return name_locked(REPLICAS_LOCK, name);
}
