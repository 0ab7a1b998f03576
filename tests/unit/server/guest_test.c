/* The guest socket: recognizing a container's root user. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include "server/services/guest/guest.h"
#include "server/services/instances/guest/guest_changes.h"
#include <cmocka.h>

static void root_inside(void **state)
{
    uint32_t uid = 7;
    assert_true(guest_root_uid("         0    1000000 1000000000\n", &uid));
    assert_int_equal(uid, 1000000);
    assert_true(guest_root_uid("1000 5 1\n0 0 4294967295\n", &uid));
    assert_int_equal(uid, 0);
    static const char *const nobody[] = {"", "1 0 5\n", "0 3 0\n", "x"};
    for (size_t i = 0; i < countof(nobody); i++) {
        assert_false(guest_root_uid(nobody[i], &uid));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(root_inside)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
