/* The words of a command line, separated by spaces, and each word as a column of `covey list`. Nothing is run. */
#include "client/cli/core/command.h"
#include "client/cli/core/key_column.h"
#include "fuzz.h"

enum { WORDS_MAX = 64 };

static void read_column(const char *word)
{
    struct key_column column;
    struct error err = ERROR_INIT;
    if (key_column_parse(word, strlen(word), &column, &err) != STATUS_OK) {
        must_tell(err);
        return;
    }
    free(key_column_header(&column));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *text = fuzz_text(data, len), *rest = text, *words[WORDS_MAX];
    int count = 0;
    while (rest != NULL && count < WORDS_MAX) {
        words[count] = strsep(&rest, " ");
        read_column(words[count++]);
    }
    struct cli cli = {.program = "covey", .daemon_grammar = len % 4 == 0};
    struct error err = ERROR_INIT;
    const char *where = NULL;
    if (command_parse(&cli, count, words, &where, &err) != STATUS_OK) {
        must_tell(err);
    }
    must(where != NULL && cli.argc <= count);
    free(cli.flags);
    free(cli.argv);
    free(text);
    return 0;
}
