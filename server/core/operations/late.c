/* Keeps the table equal to the rows when a write times out and is committed later under the same leader. The caller of
 * such a write has neither started its new operation nor ended its token. The timer thread does that here. */
#include "operations_private.h"

#include <utlist.h>

struct row_check {
    struct op *ops[OPERATION_SWEEP_MAX]; /* each with a reference */
    bool running[OPERATION_SWEEP_MAX];   /* whether it has a row that has not ended */
    size_t count;
};

void op__check_later_locked(struct op *op)
{
    if (op->unchecked) {
        return;
    }
    op__ref_locked(op);
    op->unchecked = true;
    LL_PREPEND2(ops.unchecked, op, unchecked_next);
    ops.unchecked_count++;
    op__timer_wake_locked(time_mono_ms() + OPERATION_RETRY_MS);
}

/* Drops the operations that need no check. A member that becomes leader again loads all rows. */
static void take_unchecked_locked(struct row_check *check, bool leads)
{
    while (ops.unchecked != NULL && check->count < OPERATION_SWEEP_MAX) {
        struct op *op = ops.unchecked;
        ops.unchecked = op->unchecked_next;
        ops.unchecked_count--;
        op->unchecked = false;
        if (!leads || op->stale || op_final(op)) {
            op__unref_locked(op);
        } else {
            check->ops[check->count++] = op;
        }
    }
}

/* This is a write, because a write runs only after the outcome of earlier ones is known. */
static int find_rows(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct row_check *check = ud;
    for (size_t i = 0; i < check->count; i++) {
        int64_t rows = 0;
        if (sql_get_int(sql, &rows, err, "SELECT count(*) FROM operations WHERE uuid = ?1 AND status < ?2", "si",
                        check->ops[i]->uuid, (int64_t)OP_SUCCESS) != STATUS_OK) {
            return (int)err->code;
        }
        check->running[i] = rows > 0;
    }
    return STATUS_OK;
}

static void start_late_locked(struct op *op)
{
    log_info("operation.late", "operation=%s", op->uuid);
    op__list_locked(op);
    if (op->kind->class == OP_TOKEN) {
        op->status = OP_RUNNING;
    } else {
        op__start_locked(op);
    }
}

/* `missed` is ops.missed before the check. If that has changed, the table may have been loaded again. */
static void follow_row(struct op *op, bool checked, bool running, unsigned missed)
{
    enum op_status end = 0;
    pthread_mutex_lock(&ops.lock);
    if (!checked || !ops.leading || ops.missed != missed) {
        op__check_later_locked(op);
    } else if (running && op__find_locked(op->uuid) == NULL) {
        start_late_locked(op);
    } else if (!running && op->listed) {
        end = op->token_end;
    }
    pthread_mutex_unlock(&ops.lock);
    if (end != 0) {
        op_token_ended(op->uuid, end);
    }
    op__unref(op);
}

int64_t op__check_rows(void)
{
    struct row_check check = {0};
    const bool leads = daemon_leads(ops.daemon);
    pthread_mutex_lock(&ops.lock);
    const unsigned missed = ops.missed;
    const bool loaded = ops.leading;
    take_unchecked_locked(&check, leads);
    const bool more = ops.unchecked != NULL;
    pthread_mutex_unlock(&ops.lock);
    const bool checked =
        check.count > 0 && loaded &&
        daemon_write(ops.daemon, NULL, find_rows, &check, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
    for (size_t i = 0; i < check.count; i++) {
        follow_row(check.ops[i], checked, check.running[i], missed);
    }
    return more ? time_mono_ms() + OPERATION_RETRY_MS : INT64_MAX;
}
