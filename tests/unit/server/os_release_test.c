/* The three ways in which /etc/os-release quotes a value. */
#include "server/services/config/environment.c" // NOLINT(bugprone-suspicious-include): the parser is private

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon;

static void test_quotes(void **state)
{
    static const char *const cases[][2] = {
        {"PRETTY_NAME=\"Other\"\nNAME=\"Bob's Linux\"\n", "Bob's Linux"},
        {"NAME='Gentoo'\n", "Gentoo"},
        {"NAME=Fedora\nID=fedora\n", "Fedora"},
        {"ID=none\n", ""},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        char name[32];
        os_value(cases[i][0], "NAME", name, sizeof name);
        assert_string_equal(name, cases[i][1]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_quotes)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
