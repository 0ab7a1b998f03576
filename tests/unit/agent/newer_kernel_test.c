/* Which installed kernel counts as newer than the running one. */
#include "server/agent/system/newer_kernel.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static void install(const char *root, const char *release, bool has_modules, struct arena *arena)
{
    const char *image = arena_printf(arena, "%s/boot/vmlinuz-%s", root, release);
    assert_int_equal(dir_make(arena_printf(arena, "%s/boot", root), 0700, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(file_write_atomic(image, "", 0, 0600, ERROR_IGNORED), STATUS_OK);
    if (has_modules) {
        assert_int_equal(dir_make(arena_printf(arena, "%s/lib/modules/%s", root, release), 0700, ERROR_IGNORED),
                         STATUS_OK);
    }
}

static void only_a_higher_version_is_newer(void **state)
{
    char root[] = "/tmp/covey-kernels-XXXXXX";
    const char *running = "6.1.0-9-amd64";
    struct arena arena;
    arena_init(&arena);
    assert_non_null(mkdtemp(root));
    assert_string_equal(newer_kernel_find_in(root, running, &arena), "");
    install(root, "5.10.0-30-amd64", true, &arena);
    install(root, running, true, &arena);
    install(root, "6.1.0-9-rt-amd64", true, &arena);
    install(root, "7.0.0.old", false, &arena);
    assert_string_equal(newer_kernel_find_in(root, running, &arena), "");
    install(root, "6.1.0-10-amd64", true, &arena);
    assert_string_equal(newer_kernel_find_in(root, running, &arena), "6.1.0-10-amd64");
    install(root, "6.12.38+deb13-amd64", true, &arena);
    assert_string_equal(newer_kernel_find_in(root, running, &arena), "6.12.38+deb13-amd64");
    assert_string_equal(newer_kernel_find_in(root, "6.12.101+deb13-amd64", &arena), "");
    assert_int_equal(dir_remove_all(root, ERROR_IGNORED), STATUS_OK);
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_a_higher_version_is_newer)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
