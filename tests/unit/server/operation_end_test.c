/* The end of an operation while the database takes no writes. The worker is compiled into this test with a clock and a
 * database of the test's own. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/core/events/events.h"
#include "server/core/operations/operations_private.h"
#include <unistd.h>

enum { DISK_FULL_MS = 10 * 60 * 1000 };

struct daemon *the_daemon; /* main.c is not linked */

static int64_t now_ms;
static bool end_stored, loses_leadership;
static unsigned waiters_failed;

static int write_when_disk_has_space(struct op *op, struct error *err)
{
    assert_false(op_final(op));
    if (now_ms < DISK_FULL_MS || loses_leadership) {
        op->stale = now_ms >= DISK_FULL_MS;
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "no space left");
    }
    end_stored = true;
    return STATUS_OK;
}

static void note_answer(const struct error *err)
{
    assert_true(err != NULL || end_stored);
    waiters_failed += err != NULL;
}

#define time_mono_ms() now_ms
#define usleep(us) (now_ms += (us) / 1000)
#define op_write(op, step, write, ud, result, err) ((void)(write), write_when_disk_has_space(op, err))
#define op__answer(waiters, op, err) ((void)(waiters), note_answer(err))
#define op__emit(op) ((void)(op))
#define op__render_locked(op, arena) ((void)(op), NULL)
#define op__timer_wake_locked(due_ms) ((void)0)
#include "server/core/operations/worker.c" /* NOLINT(bugprone-suspicious-include) */

static int succeed(struct op *op, struct error *err)
{
    return STATUS_OK;
}

static struct op *run_with_full_disk(bool lose_leadership)
{
    static const struct op_kind kind = {.description = "Test", .class = OP_TASK, .run = succeed};
    struct op *op = op__new("00000000-0000-4000-8000-000000000000", &kind, "default");
    now_ms = 0;
    end_stored = false;
    waiters_failed = 0;
    loses_leadership = lose_leadership;
    op->references = 2; /* the worker's and ours */
    op->status = OP_PENDING;
    run_one(op);
    return op;
}

static void ends_only_once_it_is_stored(void **state)
{
    struct op *op = run_with_full_disk(false);
    assert_true(end_stored);
    assert_int_equal(op->status, OP_SUCCESS);
    assert_true(waiters_failed > 0);
    op__unref(op);
}

static void has_not_ended_when_another_leader_takes_over(void **state)
{
    struct op *op = run_with_full_disk(true);
    assert_int_equal(op->status, OP_RUNNING);
    op__unref(op);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(ends_only_once_it_is_stored),
                                       cmocka_unit_test(has_not_ended_when_another_leader_takes_over)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
