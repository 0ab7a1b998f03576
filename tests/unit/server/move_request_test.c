/* The decision to fence an offline member, and the stored request of a move. */
#include "server/services/instances/requests/move_operation.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon;

static void fences_only_for_a_root_that_others_can_take(void **state)
{
    assert_true(move_needs_fence("ceph", 1, 1));
    assert_false(move_needs_fence("ceph", 1, 2));
    assert_false(move_needs_fence("dir", 1, 1));
    assert_false(move_needs_fence(NULL, 0, 0));
}

/* The strings are those that version 0.1 has stored. */
static void reads_the_earlier_form(void **state)
{
    static char *forms[][8] = {{"7", "p", "web", "3", "0", "1"},
                               {"7", "p", "web", "0", "1", "0", "fast"},
                               {"7", "p", "web", "0", "0", "0", "", "1"}};
    struct error err = ERROR_INIT;
    for (size_t i = 0; i < countof(forms); i++) {
        MoveRequest old = COVEY__INTERNAL__V1__MOVE_REQUEST__INIT, read;
        old.values = forms[i];
        old.n_values = 6 + i;
        assert_int_equal(move_request_decode(&old, &read, &err), STATUS_OK);
        assert_int_equal(read.instance, 7);
        assert_string_equal(read.name, "web");
        assert_int_equal(read.member, i == 0 ? 3 : 0);
        assert_int_equal(read.was_running, i == 0);
        assert_int_equal(read.keep_running, i == 1);
        assert_string_equal(read.group, i == 1 ? "fast" : "");
        assert_int_equal(read.has_changes, i == 2);
        assert_true(move_request_moves(&read));
        old.n_values = 5;
        assert_int_equal(move_request_decode(&old, &read, ERROR_IGNORED), STATUS_INTERNAL);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(fences_only_for_a_root_that_others_can_take),
                                       cmocka_unit_test(reads_the_earlier_form)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
