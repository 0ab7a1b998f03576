/* The help texts of the command table: every example is a valid command line, and every text is well formed. */
#include "client/cli/core/command.h"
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

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(examples_parse), cmocka_unit_test(texts_are_well_formed),
                                       cmocka_unit_test(help_has_all_sections)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
