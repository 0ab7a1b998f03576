/* Which files of a Raft directory count as the copy of a segment. */
#include "storage/raft_tidy.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>
#include <stdcountof.h>

static void only_segments_are_compared(void **state)
{
    static const struct {
        const char *name;
        bool stays;
    } files[] = {
        {"0000000000000001-0000000000000007", false}, {"0000000000000001-0000000000000009", true},
        {"0000000000000010-0000000000000019", true},  {"0000000000000010--000000000000001", true},
        {"1-2-00000000000000000000000000000", true},
    };
    char dir[] = "/tmp/covey-tidy-XXXXXX";
    struct arena arena;
    arena_init(&arena);
    assert_non_null(mkdtemp(dir));
    for (size_t i = 0; i < countof(files); i++) {
        const char *path = arena_printf(&arena, "%s/%s", dir, files[i].name);
        assert_int_equal(file_write_atomic(path, "", 0, 0600, ERROR_IGNORED), STATUS_OK);
    }
    assert_int_equal(raft_tidy(dir, ERROR_IGNORED), STATUS_OK);
    size_t wrong = 0;
    for (size_t i = 0; i < countof(files); i++) {
        wrong += (access(arena_printf(&arena, "%s/%s", dir, files[i].name), F_OK) == 0) != files[i].stays;
    }
    assert_int_equal(dir_remove_all(dir, ERROR_IGNORED), STATUS_OK);
    arena_clear(&arena);
    assert_int_equal(wrong, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_segments_are_compared)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
