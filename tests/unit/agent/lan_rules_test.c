/* Of two groups of members that do not reach each other, exactly one reports. */
#include "server/agent/network/lan/lan_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdcountof.h>

static void one_group_reports(void **state)
{
    static const struct {
        struct lan_group first, second;
        enum lan_standing of_first, of_second;
    } cases[] = {
        {{1, 1, true}, {2, 2, true}, STANDING_CUT_OFF, STANDING_CONNECTED},
        {{1, 1, false}, {1, 2, true}, STANDING_CUT_OFF, STANDING_CONNECTED},
        {{2, 1, true}, {2, 3, true}, STANDING_TIED, STANDING_TIED_REPORTED},
        {{1, 1, false}, {1, 2, false}, STANDING_TIED, STANDING_TIED_REPORTED},
        {{1, 2, true}, {0, 0, false}, STANDING_UNKNOWN, STANDING_UNKNOWN},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        assert_int_equal(lan_compare_groups(cases[i].first, cases[i].second), cases[i].of_first);
        assert_int_equal(lan_compare_groups(cases[i].second, cases[i].first), cases[i].of_second);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(one_group_reports)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
