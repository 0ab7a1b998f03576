/* A handler reads only the rows in its window. */
#include "server/core/base/list_window.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon;

static struct list_window window_of_two(struct list_key from, struct arena *arena)
{
    arena_init(arena);
    return (struct list_window){.is_page = true, .arena = arena, .from = from, .last_taken = from, .rows_left = 2};
}

static void only_rows_in_the_window_are_selected(void **state)
{
    static const char *const names[] = {"a", "b", "c", "d", "d", "e", "f"};
    struct arena arena;
    struct list_window window = window_of_two(LIST_KEY("b"), &arena);
    struct buf selected = {0};
    for (size_t i = 0; i < countof(names); i++) {
        buf_puts(&selected, list_window_select(&window, LIST_KEY(names[i])) ? names[i] : "-");
    }
    assert_string_equal(selected.data, "-bcdd--");
    assert_true(window.is_full);
    assert_string_equal(window.until.parts[0], "e");
    buf_free(&selected);
    arena_clear(&arena);
}

static void queries_begin_at_the_window(void **state)
{
    struct arena arena;
    struct list_window window = window_of_two(LIST_KEY("p2", "m"), &arena);
    assert_string_equal(list_window_from(&window, LIST_START), "p2");
    assert_null(list_window_from(&window, LIST_KEY("p1")));
    assert_string_equal(list_window_from(&window, LIST_KEY("p2")), "m");
    assert_string_equal(list_window_from(&window, LIST_KEY("p3")), "");
    assert_true(list_window_take(&window, LIST_KEY("p2", "n")));
    assert_true(list_window_take(&window, LIST_KEY("p3", "a")));
    assert_false(list_window_take(&window, LIST_KEY("p3", "b")));
    assert_null(list_window_from(&window, LIST_KEY("p4")));
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_rows_in_the_window_are_selected),
                                       cmocka_unit_test(queries_begin_at_the_window)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
