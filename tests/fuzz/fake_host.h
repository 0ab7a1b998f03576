/* Stands in for the host while a parser of a target with a table of parsers runs. The linker redirects the product's
 * calls here (CMakeLists.txt), so that files and the output of tools come from the fuzzer's input. */
#ifndef COVEY_TESTS_FUZZ_FAKE_HOST_H
#define COVEY_TESTS_FUZZ_FAKE_HOST_H

#include "fuzz.h"

struct fuzz_input {
    const uint8_t *data;
    size_t len;
    const char *text; /* the first section */
    struct arena *arena;
};
typedef void fuzz_parser(const struct fuzz_input *input);

/* Runs the parser that the first byte selects on the other bytes. */
int fake_host_run(fuzz_parser *const *parsers, size_t count, const uint8_t *data, size_t len);
/* Whether a parser is running, as opposed to the fuzzing engine. */
bool fake_host_is_active(void);

/* Replaces the host's files. Form feeds divide the text into sections. Each but the first begins with a line that is
 * the end of a path, and is the content of such files. The first section is the content of all others. A file exists
 * unless its content is "absent". */
void fake_host_set_files(const char *text);
/* Returns the section for this path, or NULL if it has none of its own. */
const char *fake_host_section(const char *path);
/* Returns a file with the whole input, for the caller to close. */
int fake_host_open_input(void);

#endif
