/* The command lines of the preceding release, in tests/data, still parse, with the same meaning.
 *
 * A line has a command, ARG for each argument, and flags. VALUE follows a flag that takes one, and a flag's letter
 * follows its long name. A line that uses an alias ends with "# COMMAND". */
#include "client/cli/core/command.h"

#include <glob.h>
#include <setjmp.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { WORDS_MAX = 256, FILE_BYTES_MAX = 1 << 20 };

static bool has_same_meaning(const struct cli *cli, char *const *words, int count)
{
    int arguments = 0;
    size_t flags = 0;
    for (int i = 0; i < count; i++) {
        arguments += str_eq(words[i], "ARG");
        if (words[i][0] != '-') {
            continue;
        }
        if (flags == cli->flag_count) {
            return false;
        }
        const bool is_letter = words[i][1] != '-';
        if (is_letter && cli->flags[flags].flag != cli->flags[flags - 1].flag) {
            return false;
        }
        flags++;
    }
    return arguments == cli->argc;
}

static bool still_works(const char *line)
{
    char *copy = xstrdup(line), *rest = copy, *words[WORDS_MAX];
    int count = 0;
    for (char *word; (word = strsep(&rest, " ")) != NULL && !str_eq(word, "#");) {
        assert_true(count < WORDS_MAX);
        words[count++] = word;
    }
    struct cli cli = {.program = "covey"};
    struct error err = ERROR_INIT;
    const char *where = NULL;
    const bool works = command_parse(&cli, count, words, &where, &err) == STATUS_OK &&
                       has_same_meaning(&cli, words, count) && (rest == NULL || str_eq(where, rest));
    free(cli.flags);
    free(cli.argv);
    free(copy);
    return works;
}

static void released_lines_work(void **state)
{
    glob_t files;
    size_t broken = 0;
    assert_int_equal(glob(COVEY_SOURCE "/tests/data/release-*/cli.txt", 0, NULL, &files), 0);
    for (size_t i = 0; i < files.gl_pathc; i++) {
        struct buf text = {0};
        assert_int_equal(file_read(files.gl_pathv[i], FILE_BYTES_MAX, &text, ERROR_IGNORED), STATUS_OK);
        char *rest = text.data;
        for (const char *line; (line = strsep(&rest, "\n")) != NULL;) {
            if (*line != '\0' && !still_works(line)) {
                print_error("%s: covey %s\n", files.gl_pathv[i], line);
                broken++;
            }
        }
        buf_free(&text);
    }
    globfree(&files);
    assert_int_equal(broken, 0);
}

/* These are the lines that a release would have left if the command line had changed since. */
static void breaks_are_noticed(void **state)
{
    assert_false(still_works("cluster gone"));
    assert_false(still_works("ls # info"));
    assert_false(still_works("list --gone"));
    assert_false(still_works("list --format VALUE -c VALUE")); /* the letter belongs to another flag */
    assert_false(still_works("list --fast VALUE"));
    assert_false(still_works("list --format --fast"));
    assert_false(still_works("rename ARG"));
    assert_false(still_works("rename ARG ARG ARG"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(released_lines_work), cmocka_unit_test(breaks_are_noticed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
