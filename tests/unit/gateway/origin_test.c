/* Which requests come from a page of another origin. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "gateway/origin.h"

static void foreign_origins_are_recognized(void **state)
{
    static const struct {
        struct origin_headers headers;
        bool foreign;
    } cases[] = {
        {{NULL, NULL, "a:8443", true}, false},
        {{"https://a:8443", NULL, "A:8443", true}, false},
        {{"https://a", NULL, "a:443", true}, false},
        {{"wss://a", NULL, "a:443", true}, false},
        {{"https://[::1]:8443", NULL, "[::1]:8443", true}, false},
        {{"http://a:8443", NULL, "a:8443", true}, false},
        {{"ws+unix://localhost", NULL, "localhost:None", false}, false},
        {{"https://proxy", "same-origin", "localhost", false}, false},
        {{NULL, "none", "a:8443", true}, false},
        {{"http://a", NULL, "a", true}, true},
        {{"http://[::1]", NULL, "[::1]", true}, true},
        {{"https://a", NULL, "a:8443", true}, true},
        {{"https://a:8443.example", NULL, "a:8443", true}, true},
        {{"https://a:8443", NULL, NULL, true}, true},
        {{"https://a:8443", "cross-site", "a:8443", true}, true},
        {{"ws+unix://localhost", NULL, "a:8443", true}, true},
        {{"null", NULL, "a:8443", true}, true},
        {{NULL, "same-site", "a:8443", true}, true},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        if (origin_is_foreign(&cases[i].headers) != cases[i].foreign) {
            fail_msg("case %zu", i);
        }
    }
}

static void only_the_configured_origin_is_allowed(void **state)
{
    assert_false(origin_is_allowed("https://ui", NULL));
    assert_false(origin_is_allowed("https://ui.other", "https://ui"));
    assert_false(origin_is_allowed(NULL, "https://ui"));
    assert_true(origin_is_allowed("https://ui", "https://UI"));
    assert_true(origin_is_allowed(NULL, "*"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(foreign_origins_are_recognized),
                                       cmocka_unit_test(only_the_configured_origin_is_allowed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
