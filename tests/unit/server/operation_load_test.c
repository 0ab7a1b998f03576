/* Changes that overlap a new leader's load of the operation records. daemon_read is wrapped (server/daemon.cmake). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/core/operations/operations_private.h"

struct daemon *the_daemon; /* main.c is not linked */

static void (*after_read)(void);

int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err);

int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err)
{
    if (after_read != NULL) {
        after_read();
    }
    return STATUS_OK;
}

static void lose_leadership(void)
{
    operations_lead(false);
}

static void use_token(void)
{
    op_token_ended("00000000-0000-4000-8000-000000000000", OP_SUCCESS);
}

static void load_with(void (*change)(void))
{
    operations_lead(false);
    ops.timer_due_ms = INT64_MAX;
    after_read = change;
    operations_lead(true);
}

static void undisturbed_load_is_used(void **state)
{
    load_with(NULL);
    assert_true(ops.leading);
    assert_false(ops.load_wanted);
}

static void load_of_a_lost_leadership_is_discarded(void **state)
{
    load_with(lose_leadership);
    assert_false(ops.leading);
    assert_false(ops.load_wanted);
}

static void load_that_missed_a_change_is_repeated(void **state)
{
    load_with(use_token);
    assert_false(ops.leading);
    assert_true(ops.load_wanted);
    assert_true(ops.timer_due_ms != INT64_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(undisturbed_load_is_used),
                                       cmocka_unit_test(load_of_a_lost_leadership_is_discarded),
                                       cmocka_unit_test(load_that_missed_a_change_is_repeated)};
    op__init_workers();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
