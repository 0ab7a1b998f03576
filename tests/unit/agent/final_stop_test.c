/* The host's record of a user's stop, which cancels automatic starts. */
#include "world.h"

static int stop_finally(Spec *spec)
{
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    request.spec = spec;
    request.force = true;
    request.final_stop = true;
    return world_call("StopInstance", &request.base, NULL);
}

static bool has_record(const Spec *spec)
{
    return host_has_final_stop(w.host, spec->project, spec->name);
}

static void failed_stop_leaves_no_record(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "failed");
    OK(create(spec, w.image));
    OK(start(spec, NULL));
    atomic_store(&host_failing_step, 1);
    assert_int_not_equal(stop_finally(spec), STATUS_OK);
    assert_false(has_record(spec));
    OK(stop_finally(spec));
    assert_true(has_record(spec));
}

/* After a failover, the former member keeps the run-time directory until the instance returns. */
static void arrival_removes_the_record(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "returning");
    OK(create(spec, w.image));
    OK(stop_finally(spec));
    spec->automatic_start = true;
    assert_int_equal(start(spec, NULL), STATUS_ABORTED);
    OK(create(spec, w.image));
    OK(start(spec, NULL));
    OK(stop_finally(spec));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(failed_stop_leaves_no_record),
                                       cmocka_unit_test(arrival_removes_the_record)};
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
