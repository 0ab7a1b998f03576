/* See interrupt.h. */
#include "interrupt.h"

#include "operations_private.h"
#include "warn.h"

static bool is_cancelled_locked(const struct op *op)
{
    return !op->is_past_switch && (op->cancelled || (op->parent != NULL && op->parent->cancelled));
}

bool op_cancelled(const struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    const bool is_cancelled = is_cancelled_locked(op);
    pthread_mutex_unlock(&ops.lock);
    return is_cancelled;
}

static int check_locked(const struct op *op, struct error *err)
{
    if (!is_cancelled_locked(op)) {
        return STATUS_OK;
    }
    return op->interrupted_by != NULL ? error_set(err, STATUS_CANCELLED, "Interrupted by %s", op->interrupted_by)
                                      : error_set(err, STATUS_CANCELLED, "The operation was cancelled");
}

int op_check_cancelled(const struct op *op, struct error *err)
{
    pthread_mutex_lock(&ops.lock);
    const int status = check_locked(op, err);
    pthread_mutex_unlock(&ops.lock);
    return status;
}

int op_end_cancellation(struct op *op, struct error *err)
{
    pthread_mutex_lock(&ops.lock);
    const int status = check_locked(op, err);
    op->is_past_switch = status == STATUS_OK;
    pthread_mutex_unlock(&ops.lock);
    return status;
}

void op_ignore_cancellation(struct op *branch)
{
    covey_assert(branch->parent != NULL);
    pthread_mutex_lock(&ops.lock);
    branch->is_past_switch = true;
    pthread_mutex_unlock(&ops.lock);
}

void op_release_daemon(struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    (op->parent != NULL ? op->parent : op)->releases_daemon = true;
    pthread_mutex_unlock(&ops.lock);
}

void op_begin_long_wait(struct op *op, int64_t usual_ms)
{
    struct op *root = op->parent != NULL ? op->parent : op;
    pthread_mutex_lock(&ops.lock);
    if (root->long_waits++ == 0) {
        root->overdue_ms = time_mono_ms() + usual_ms;
    }
    pthread_mutex_unlock(&ops.lock);
}

void op_end_long_wait(struct op *op)
{
    struct op *root = op->parent != NULL ? op->parent : op;
    pthread_mutex_lock(&ops.lock);
    covey_assert(root->long_waits > 0);
    root->long_waits--;
    pthread_mutex_unlock(&ops.lock);
}

bool op__may_cancel_locked(const struct op *op)
{
    return op->kind != NULL && op->kind->may_cancel && !op->is_past_switch;
}

bool op__may_cancel(const struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    const bool may_cancel = op__may_cancel_locked(op);
    pthread_mutex_unlock(&ops.lock);
    return may_cancel;
}

bool op__interrupt(struct op *op, const char *cause)
{
    pthread_mutex_lock(&ops.lock);
    const bool interrupts = op__may_cancel_locked(op) && !is_cancelled_locked(op);
    if (interrupts) {
        op->interrupted_by = cause;
        op__mark_cancelled_locked(op);
    }
    pthread_mutex_unlock(&ops.lock);
    if (interrupts && op->parent == NULL) { /* a cancelled operation has no error that could say so */
        op_warn(op, "The operation was interrupted by %s.", cause);
    }
    return interrupts;
}

void op__announce_interruption(const char *uuid)
{
    pthread_mutex_lock(&ops.lock);
    struct op *op = op__find_locked(uuid);
    const bool is_interrupted = op != NULL && op->interrupted_by != NULL;
    if (is_interrupted) {
        op__ref_locked(op);
    }
    pthread_mutex_unlock(&ops.lock);
    if (is_interrupted) {
        op__announce_cancellation(op);
        op__unref(op);
    }
}
