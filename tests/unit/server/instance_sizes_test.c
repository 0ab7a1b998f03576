/* Sizes by name: c2-m4. */
#include "server/core/base/instance_sizes.h"
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>
#include <stdcountof.h>

static const char own[] = "small=c1-m2, my:t2.micro=c3\nn1-standard-1=m1";

/* NULL: the key is not set. */
static void expect(const char *type, const char *cpus, const char *allowance, const char *memory)
{
    struct arena arena;
    struct settings limits = {0};
    struct error err = ERROR_INIT;
    arena_init(&arena);
    assert_int_equal(instance_type_limits(type, own, &limits, &arena, &err), STATUS_OK);
    assert_true(str_eq(settings_get(&limits, "limits.cpu"), cpus));
    assert_true(str_eq(settings_get(&limits, "limits.cpu.allowance"), allowance));
    assert_true(str_eq(settings_get(&limits, "limits.memory"), memory));
    arena_clear(&arena);
}

static void sizes_become_limits(void **state)
{
    expect("", NULL, NULL, NULL);
    expect("c2-m4", "2", NULL, "4096MB");
    expect("m1", NULL, NULL, "1024MB");
    expect("c0.5-m0.2", "1", "50%", "204MB");
    expect("c2.5", "3", "83%", NULL);
    expect("c0-m0", NULL, NULL, NULL);
    expect("c0.01-m0.001", "1", "1%", "1MB");
}

static void names_of_sizes(void **state)
{
    static const char *const bad[] = {"small", "small=", "=c1", "a=c1 b=x", "a=b=c1", "a=c0.001"};
    struct error err = ERROR_INIT;
    expect("small", "1", NULL, "2048MB");
    expect("t2.micro", "3", NULL, NULL); /* explicit values take precedence */
    expect("aws:t2.micro", "1", NULL, "1024MB");
    expect("azure:Standard_B2s", "2", NULL, "4096MB");
    expect("n1-standard-1", NULL, NULL, "1024MB");
    assert_int_equal(instance_types_check(own, &err), STATUS_OK);
    for (size_t i = 0; i < countof(bad); i++) {
        assert_int_equal(instance_types_check(bad[i], &err), STATUS_INVALID_ARGUMENT);
    }
}

static void other_names_are_refused(void **state)
{
    static const char *const bad[] = {"t2.pico", "gce:t2.micro", "aws:", "small=c1-m2", "t2.micro=c3", "c",   "c-m1",
                                      "c2-",     "c2-x4",        "cnan", "c1e3",        "c0x4",        "c-1", "c1.2.3",
                                      "c99999",  "cinf",         "c2 ",  "c0.001",      "m0.0001"};
    for (size_t i = 0; i < countof(bad); i++) {
        struct arena arena;
        struct settings limits = {0};
        struct error err = ERROR_INIT;
        arena_init(&arena);
        assert_int_equal(instance_type_limits(bad[i], own, &limits, &arena, &err), STATUS_INVALID_ARGUMENT);
        assert_int_equal(limits.count, 0);
        arena_clear(&arena);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(sizes_become_limits), cmocka_unit_test(names_of_sizes),
                                       cmocka_unit_test(other_names_are_refused)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
