/* Actions as commands, and the advice that is made of them. */
#include "server/model/advice.h"
#include "server/model/conditions.h"
#include "server/model/instances/oci_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

static struct arena arena;

static int set_up(void **state)
{
    arena_init(&arena);
    return 0;
}

static int tear_down(void **state)
{
    arena_clear(&arena);
    return 0;
}

#define LINE(...) ACTION(&arena, __VA_ARGS__)->actions[0]->command_line

static void actions_are_rendered_as_commands(void **state)
{
    assert_string_equal(LINE(DOCTOR), "covey doctor");
    assert_string_equal(LINE(START, .project = "default", .instance = "web"), "covey start web");
    assert_string_equal(LINE(DELETE, .project = "shop", .instance = "web", .name = "snap0"),
                        "covey delete web/snap0 --project shop");
    assert_string_equal(LINE(CLUSTER_REMOVE, .member = "node2", .flags = "force host-is-off"),
                        "covey cluster remove --force --host-is-off node2");
    assert_string_equal(
        LINE(STORAGE_SET, .pool = "fast", .member = READER_CHOOSES, .config = {{"size", .placeholder = "SIZE"}}),
        "covey storage set fast size=SIZE --target MEMBER");
    assert_string_equal(LINE(BACKUP_RESTORE, .backup_target = "far", .pool = "fast", .volume = "a b",
                             .flags = "in-place before=2027-01-01T00:00:00Z"),
                        "covey backup restore far 'fast/a b' --in-place --before 2027-01-01T00:00:00Z");
}

static void a_name_stays_one_word(void **state)
{
    const char *name = "it's \"$(reboot)\"; {name} %p [name]";
    json_t *words = NULL;
    assert_int_equal(command_split(LINE(VOLUME_RESTORE, .project = name, .pool = name, .volume = name, .name = name),
                                   &words, ERROR_IGNORED),
                     STATUS_OK);
    assert_int_equal(json_array_size(words), 9);
    for (size_t i = 4; i < 9; i++) {
        assert_string_equal(json_string_value(json_array_get(words, i)), i == 7 ? "--project" : name);
    }
    json_decref(words);
}

static void every_type_is_found_by_its_command(void **state)
{
    for (enum action_type type = ACTION_NONE + 1; type < ACTION_TYPE_END; type++) {
        const Covey__V1__AdvisedAction *message = action_message(&(struct advised_action){type}, &arena);
        assert_int_equal(action_type_of(message), type);
        assert_null(strpbrk(message->command_line, "{}[]"));
    }
}

static void last_resort_comes_last_and_survives_packing(void **state)
{
    const Advice *deletion = last_resort(&arena, "Run %p.", ACTION(&arena, DELETE, .instance = "web"));
    const Advice *made = advise(&arena, "%p Try %d times. %p %p Then run %p.", NULL, 2, deletion, NULL,
                                ACTION(&arena, START, .instance = "web"));
    const Advice *advice = advice_copy(made, &arena);
    assert_true(advice_equal(advice, made));
    assert_false(advice_equal(advice, deletion));
    assert_string_equal(advice_text(advice, &arena),
                        "Try 2 times. Then run \"covey start web\". Last resort: Run \"covey delete web\".");
    const Advice *first = advice_first_part(advice, &arena), *last = advice_last_part(advice, &arena);
    assert_true(first->n_actions == 1 && action_type_of(first->actions[0]) == ACTION_START);
    assert_true(last->n_actions == 1 && action_type_of(last->actions[0]) == ACTION_DELETE);
    assert_null(advice_copy(PLAIN_ADVICE(""), &arena));
}

static void each_kind_names_exactly_its_actions(void **state)
{
    for (enum warning_kind kind = 1; kind < WARNING_KIND_END; kind++) {
        const Advice *advice = condition_default_advice(kind, "/1.0/instances/web", "node1", "UUID", &arena);
        assert_null(strpbrk(advice_text(advice, &arena), "{}"));
        for (size_t i = 0; i < advice->n_actions; i++) {
            const Covey__V1__AdvisedAction *action = advice->actions[i];
            assert_non_null(strstr(action->last_resort ? advice->last_resort : advice->text, action->command_line));
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(actions_are_rendered_as_commands),
        cmocka_unit_test(a_name_stays_one_word),
        cmocka_unit_test(every_type_is_found_by_its_command),
        cmocka_unit_test(last_resort_comes_last_and_survives_packing),
        cmocka_unit_test(each_kind_names_exactly_its_actions),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
