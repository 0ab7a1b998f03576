/* A member can lose its leadership between deciding to build a view and building it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/cluster/cluster.h"

static struct daemon daemon_object;
struct daemon *the_daemon = &daemon_object;

static void member_that_does_not_lead_builds_no_view(void **state)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__View *view = NULL;
    arena_init(&arena);
    assert_int_equal(view_build(NULL, the_daemon, &arena, &view, &err), STATUS_UNAVAILABLE);
    assert_true(err.not_leader);
    assert_null(view);
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(member_that_does_not_lead_builds_no_view)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
