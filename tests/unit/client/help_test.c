/* The help texts of the command table: every example is a valid command line, and every text is well formed. */
#include "client/cli/core/command.h"
#include "client/cli/core/habits.h"
#include "client/cli/core/help.h"

#include <ctype.h>
#include <setjmp.h>
#include <stdlib.h>
#include <string.h>
#include <wordexp.h>

#include <cmocka.h>

static void check_example(const struct command *command, char *line)
{
    struct cli cli = {.program = "covey"};
    struct error err = ERROR_INIT;
    const char *where = NULL;
    wordexp_t words;
    line[strcspn(line, "<>")] = '\0'; /* a redirection */
    assert_int_equal(wordexp(line, &words, WRDE_NOCMD), 0);
    assert_string_equal(words.we_wordv[0], "covey");
    if (command_parse(&cli, (int)words.we_wordc - 1, words.we_wordv + 1, &where, &err) != STATUS_OK) {
        fail_msg("%s: %s", line, err.text);
    }
    assert_string_equal(where, command->path);
    free(cli.flags);
    free(cli.argv);
    wordfree(&words);
}

static void examples_parse(void **state)
{
    size_t checked = 0;
    for (size_t i = 0; i < command_count; i++) {
        char *text = xstrdup(command_table[i].examples != NULL ? command_table[i].examples : ""), *rest = text;
        for (char *line; (line = strsep(&rest, "\n")) != NULL;) {
            if (*line != '\0' && *line != '#') {
                check_example(&command_table[i], line);
                checked++;
            }
        }
        free(text);
    }
    assert_true(checked > 0);
}

static void texts_are_well_formed(void **state)
{
    for (size_t i = 0; i < command_count; i++) {
        const struct command *command = &command_table[i];
        if (str_prefix(command->path, "__")) {
            continue;
        }
        if (!isupper((unsigned char)command->summary[0]) || command->summary[strlen(command->summary) - 1] == '.') {
            fail_msg("%s: a summary starts with a capital letter and has no full stop", command->path);
        }
        for (size_t f = 0; f < flag_table_count; f++) {
            const struct flag *flag = &flag_table[f];
            if (flag_in_list(flag, command->flags) && strstr(flag->help, "described above") != NULL &&
                command->description == NULL) {
                fail_msg("%s: --%s refers to a description that is missing", command->path, flag->name);
            }
        }
    }
}

static void help_has_all_sections(void **state)
{
    const struct cli cli = {.program = "covey"};
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    command_help(&cli, "list", out);
    fclose(out);
    assert_true(str_prefix(text, "List instances\n\nA filter is"));
    assert_non_null(strstr(text, "\n\nColumn letters:"));
    assert_non_null(strstr(text, "\nExamples:\n  covey list "));
    assert_non_null(strstr(text, "\n  -f, --format format              Output format"));
    for (const char *line = text; *line != '\0'; line += strcspn(line, "\n") + 1) {
        assert_in_range(strcspn(line, "\n"), 0, 100);
    }
    free(text);
}

static char *help_of(const char *path)
{
    const struct cli cli = {.program = "covey"};
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    command_help(&cli, path, out);
    fclose(out);
    return text;
}

static void sections_have_each_command_once(void **state)
{
    for (size_t g = 0; g < help_group_count; g++) {
        const char *parent = help_groups[g].parent;
        size_t named = 1, found = 0;
        for (const char *c = help_groups[g].words; *c != '\0'; c++) {
            named += *c == ',';
        }
        for (size_t i = 0; i < command_count; i++) {
            const char *word = command_word_below(&command_table[i], parent);
            size_t sections = 0;
            for (size_t k = 0; k < help_group_count && word != NULL; k++) {
                sections += str_eq(help_groups[k].parent, parent) && command_list_has(help_groups[k].words, word);
            }
            if (word != NULL && sections != 1) {
                fail_msg("%s is in %zu sections of the help", command_table[i].path, sections);
            }
            found += word != NULL && command_list_has(help_groups[g].words, word);
        }
        assert_int_equal(found, named);
    }
    char *text = help_of("");
    assert_non_null(strstr(text, "[flags]\n\nEveryday commands:\n  status "));
    free(text);
}

static void shared_flags_say_what_they_do(void **state)
{
    for (size_t i = 0; i < flag_meaning_count; i++) {
        char *paths = xstrdup(flag_meanings[i].paths), *rest = paths;
        for (const char *path; (path = strsep(&rest, ",")) != NULL;) {
            if (command_find(path) == NULL || !command_has_flag(command_find(path), flag_meanings[i].id)) {
                fail_msg("%s has no flag %s", path, flag_meanings[i].id);
            }
        }
        free(paths);
    }
    char *text = help_of("snapshot");
    assert_null(strstr(text, "alias"));
    free(text);
}

static void misread_flags_get_advice(void **state)
{
    char *variable[] = {"launch", "bb", "-e", "A=1"}, *ephemeral[] = {"launch", "-e", "bb"};
    char *mount[] = {"launch", "bb", "-v", "a:/b"}, *named[] = {"snapshot", "web", "rollback", "x"};
    assert_non_null(strstr(habit_misread_advice("launch", 4, variable), "--env"));
    assert_non_null(strstr(habit_misread_advice("launch", 4, mount), "--volume"));
    assert_null(habit_misread_advice("launch", 3, ephemeral));
    assert_null(habit_misread_advice("snapshot", 4, named));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(examples_parse),
                                       cmocka_unit_test(texts_are_well_formed),
                                       cmocka_unit_test(help_has_all_sections),
                                       cmocka_unit_test(sections_have_each_command_once),
                                       cmocka_unit_test(shared_flags_say_what_they_do),
                                       cmocka_unit_test(misread_flags_get_advice)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
