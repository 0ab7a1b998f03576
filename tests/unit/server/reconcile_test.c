/* The reconciler's queue, with real threads and jobs. The steps, the database and leadership are simulated. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/core/base/background_task.h"
#include "server/core/base/daemon.h"
#include "server/core/scheduler/reconcile.h"
#include <stdatomic.h>
#include <string.h>

enum { OBJECTS = 8, LIMIT = 2, SLOW_MEMBER = 1, OTHER_MEMBER = 2, WAIT_MS = 100 * 1000, TEST_SECONDS_MAX = 120 };

struct daemon *the_daemon;
static atomic_uint_fast64_t term = 1;
static struct error reported;

static struct object {
    struct reconcile_item item; /* `find` lists it unless its ID is 0 */
    atomic_bool hangs;
    atomic_int status, outcome;
    atomic_uint passes, flags, attempts;
} objects[OBJECTS];

uint64_t __wrap_daemon_leading_term(struct daemon *daemon);
uint64_t __wrap_daemon_leader_id(struct daemon *daemon);
int __wrap_scheduler_read(enum db_consistency consistency, db_read_fn fn, void *ud);
void __wrap_scheduler_fail(const struct error *failure);

uint64_t __wrap_daemon_leading_term(struct daemon *daemon)
{
    return term;
}

uint64_t __wrap_daemon_leader_id(struct daemon *daemon)
{
    return OTHER_MEMBER;
}

int __wrap_scheduler_read(enum db_consistency consistency, db_read_fn fn, void *ud)
{
    return fn(NULL, ud, ERROR_IGNORED);
}

void __wrap_scheduler_fail(const struct error *failure)
{
    reported = *failure;
}

static int find_objects(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    for (size_t i = 0; i < OBJECTS; i++) {
        if (objects[i].item.id != 0) {
            reconcile_list_add(owed, objects[i].item);
        }
    }
    return STATUS_OK;
}

static int run_object(struct pass *pass, struct error *err)
{
    struct object *object = &objects[pass->item.id];
    object->attempts = ++*(unsigned *)pass->state;
    object->flags = pass->item.flags;
    object->passes++;
    while (object->hangs) {
        usleep(1000);
    }
    pass->outcome = (enum pass_outcome)object->outcome;
    pass->project = "default";
    pass->name = "web";
    return object->status == STATUS_OK ? STATUS_OK : error_set(err, object->status, "Refused");
}

static const struct reconcile_step step = {.name = "test",
                                           .job = JOB_APPLY,
                                           .member_limit = LIMIT,
                                           .state_size = sizeof(unsigned),
                                           .find = find_objects,
                                           .run = run_object};

static struct reconcile_item item_on(uint64_t member, int64_t id)
{
    return (struct reconcile_item){.id = id, .member = member};
}

static void await_passes(int64_t id, unsigned count)
{
    while (objects[id].passes < count) {
        usleep(1000);
    }
}

static void await_rest(void)
{
    assert_int_equal(background_tasks_wait("", WAIT_MS, ERROR_IGNORED), STATUS_OK);
}

static struct error wait_for(struct reconcile_item item, int64_t wait_ms)
{
    struct error result = ERROR_INIT;
    reconcile_wait(&step, &item, 1, wait_ms, wait_ms, &result);
    return result;
}

static void sweep(void)
{
    reported = (struct error)ERROR_INIT;
    reconcile_sweep();
    await_rest();
}

static int reset(void **state)
{
    await_rest();
    memset(objects, 0, sizeof objects);
    return 0;
}

static void a_slow_member_delays_no_other(void **state)
{
    for (int64_t id = 1; id <= LIMIT + 1; id++) {
        objects[id].hangs = true;
        reconcile_mark(&step, item_on(SLOW_MEMBER, id));
    }
    await_passes(1, 1);
    await_passes(LIMIT, 1);
    assert_int_equal(wait_for(item_on(OTHER_MEMBER, OBJECTS - 1), WAIT_MS).code, STATUS_OK);
    assert_int_equal(wait_for(item_on(SLOW_MEMBER, LIMIT + 1), 1).code, STATUS_DEADLINE_EXCEEDED);
    assert_int_equal(objects[LIMIT + 1].passes, 0);
    for (int64_t id = 1; id <= LIMIT + 1; id++) {
        objects[id].hangs = false;
    }
    await_passes(LIMIT + 1, 1);
}

static void a_mark_during_a_pass_causes_another(void **state)
{
    objects[1].hangs = true;
    reconcile_mark(&step, (struct reconcile_item){.id = 1, .flags = 1});
    await_passes(1, 1);
    reconcile_mark(&step, (struct reconcile_item){.id = 1, .flags = 2});
    reconcile_mark(&step, (struct reconcile_item){.id = 1, .flags = 4});
    objects[1].hangs = false;
    await_rest();
    assert_int_equal(objects[1].passes, 2);
    assert_int_equal(objects[1].flags, 6);
}

static void a_pass_waits_for_its_job(void **state)
{
    struct job *holder = job_try(JOB_MIGRATE, 1);
    while (wait_for(item_on(SLOW_MEMBER, 1), 1).cause != CAUSE_BUSY) { /* until the first attempt */
    }
    assert_int_equal(objects[1].passes, 0);
    job_end(&holder);
    await_passes(1, 1);
}

static void lower_priorities_wait(void **state)
{
    objects[1].item = item_on(SLOW_MEMBER, 1);
    objects[2].item = (struct reconcile_item){.id = 2, .member = SLOW_MEMBER, .priority = 9};
    objects[2].outcome = PASS_AWAITS_MEMBER;
    sweep();
    assert_int_equal(objects[2].passes, 1);
    assert_int_equal(objects[1].passes, 0);
    objects[2].outcome = PASS_DONE;
    sweep();
    assert_int_equal(objects[1].passes, 1);
}

static void failures_are_repeated_and_reported(void **state)
{
    objects[1].status = STATUS_INTERNAL;
    assert_int_equal(wait_for(item_on(SLOW_MEMBER, 1), WAIT_MS).code, STATUS_INTERNAL);
    sweep();
    assert_string_equal(reported.text, "Instance \"web\" in project \"default\": Refused");
    assert_int_equal(objects[1].attempts, 2);
    term++;
    objects[1].status = STATUS_OK;
    while (objects[1].passes < 3) {
        sweep();
    }
    assert_int_equal(objects[1].attempts, 1); /* the state of an earlier term is gone */
    sweep();
    assert_int_equal(reported.code, STATUS_OK);
    assert_int_equal(objects[1].passes, 3);
}

static void only_a_leader_runs_passes(void **state)
{
    term = 0;
    assert_true(wait_for(item_on(SLOW_MEMBER, 1), WAIT_MS).not_leader);
    await_rest();
    term = 3;
    sweep();
    assert_int_equal(objects[1].passes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(a_slow_member_delays_no_other, reset),
        cmocka_unit_test_setup(a_mark_during_a_pass_causes_another, reset),
        cmocka_unit_test_setup(a_pass_waits_for_its_job, reset),
        cmocka_unit_test_setup(lower_priorities_wait, reset),
        cmocka_unit_test_setup(failures_are_repeated_and_reported, reset),
        cmocka_unit_test_setup(only_a_leader_runs_passes, reset),
    };
    alarm(TEST_SECONDS_MAX); /* a pass that never comes would hang the test */
    reconcile_add(&step);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
