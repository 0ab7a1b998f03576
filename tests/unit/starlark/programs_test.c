/* Programs from files: those of `programs/`, and with STARLARK_PROGRAMS=DIRECTORY all *.star of that directory, too.
 *
 * A file is split at lines "---". A piece without "### TEXT" must run to its end; one with it must fail with an error
 * that contains TEXT, or matches it as a regular expression in any case. The error reads "LINE:COLUMN: TEXT". Where a
 * line "### go: TEXT" is among several, it is the one that counts. */
#include "run.h"
#include <glob.h>
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

static char *read_file(const char *path)
{
    FILE *file = fopen(path, "rb");
    assert_non_null(file);
    static char text[1 << 20];
    size_t len = fread(text, 1, sizeof(text) - 1, file);
    assert_true(len < sizeof(text) - 1);
    text[len] = '\0';
    fclose(file);
    return text;
}

static bool matches(const char *error, const char *wanted)
{
    int problem;
    PCRE2_SIZE at;
    if (strstr(error, wanted) != NULL) {
        return true;
    }
    pcre2_code *expression =
        pcre2_compile((PCRE2_SPTR)wanted, PCRE2_ZERO_TERMINATED, PCRE2_CASELESS, &problem, &at, NULL);
    if (expression == NULL) {
        return false;
    }
    pcre2_match_data *data = pcre2_match_data_create_from_pattern(expression, NULL);
    bool found = pcre2_match(expression, (PCRE2_SPTR)error, PCRE2_ZERO_TERMINATED, 0, 0, data, NULL) >= 0;
    pcre2_match_data_free(data);
    pcre2_code_free(expression);
    return found;
}

/* Returns the error that a piece expects, or NULL. */
static const char *wanted_error(const char *piece, char *wanted, size_t size)
{
    const char *found = NULL;
    for (const char *mark = strstr(piece, "### "); mark != NULL; mark = strstr(mark, "### ")) {
        mark += 4;
        bool go = strncmp(mark, "go: ", 4) == 0;
        if (strncmp(mark, "java: ", 6) == 0 || strncmp(mark, "rust: ", 6) == 0 || (found != NULL && !go)) {
            continue;
        }
        const char *from = go ? mark + 4 : mark;
        from += strspn(from, " ");
        snprintf(wanted, size, "%.*s", (int)strcspn(from, "\n"), from);
        found = wanted;
        for (size_t len = strlen(wanted); len > 0 && wanted[len - 1] == ' '; len--) {
            wanted[len - 1] = '\0';
        }
    }
    return found;
}

static unsigned run_pieces(const char *path, unsigned *failed)
{
    unsigned count = 0;
    char *text = read_file(path);
    for (char *piece = text; piece != NULL; count++) {
        struct starlark_error error;
        char wanted[512], got[sizeof(error.text) + 32];
        char *end = strncmp(piece, "---\n", 4) == 0 ? piece : strstr(piece, "\n---\n");
        size_t len = end == NULL ? strlen(piece) : (size_t)(end - piece) + (end != piece);
        char *next = end == NULL ? NULL : end + (end == piece ? 4 : 5);
        piece[len] = '\0';
        enum starlark_status status = run_text(piece, len, NULL, &error);
        snprintf(got, sizeof(got), "%u:%u: %s", error.line, error.column, error.text);
        const char *want = wanted_error(piece, wanted, sizeof(wanted));
        if (want == NULL ? status != STARLARK_OK : status == STARLARK_OK || !matches(got, want)) {
            print_error("%s, piece %u: %s, wanted: %s\n%s\n", path, count, status == STARLARK_OK ? "no error" : got,
                        want != NULL ? want : "no error", piece);
            ++*failed;
        }
        piece = next;
    }
    return count;
}

static void run_folder(const char *folder)
{
    char pattern[4096];
    glob_t found;
    unsigned failed = 0, count = 0;
    snprintf(pattern, sizeof(pattern), "%s/*.star", folder);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        count += run_pieces(found.gl_pathv[i], &failed);
    }
    globfree(&found);
    print_message("%u programs of %s\n", count, folder);
    assert_int_equal(failed, 0);
}

static void own_programs(void **state)
{
    run_folder(COVEY_PROGRAMS);
}

static void given_programs(void **state)
{
    const char *folder = getenv("STARLARK_PROGRAMS");
    if (folder == NULL) {
        skip();
    }
    run_folder(folder);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(own_programs),
        cmocka_unit_test(given_programs),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
