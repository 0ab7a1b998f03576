/* Runs programs that check themselves with assert_eq(x, y), assert_ne(x, y) and assert_(condition, message). */
#ifndef COVEY_TESTS_UNIT_STARLARK_RUN_H
#define COVEY_TESTS_UNIT_STARLARK_RUN_H

#include "server/lib/starlark/starlark.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static bool fail_with(struct starlark *run, const struct starlark_arguments *arguments, const char *between)
{
    const char *texts[2] = {"", ""};
    size_t lens[2] = {0};
    for (size_t i = 0; i < 2 && i < arguments->count; i++) {
        starlark_get_string(starlark_repr(run, arguments->values[i]), &texts[i], &lens[i]);
    }
    return starlark_fail(run, "%.*s%s%.*s", (int)lens[0], texts[0], between, (int)lens[1], texts[1]);
}

static inline bool assert_eq(struct starlark *run, const struct starlark_arguments *arguments,
                             struct starlark_value *result)
{
    return arguments->count == 2 && starlark_equal(run, arguments->values[0], arguments->values[1])
               ? true
               : fail_with(run, arguments, " != ");
}

static inline bool assert_ne(struct starlark *run, const struct starlark_arguments *arguments,
                             struct starlark_value *result)
{
    return arguments->count == 2 && !starlark_equal(run, arguments->values[0], arguments->values[1])
               ? true
               : fail_with(run, arguments, " == ");
}

static inline bool assert_(struct starlark *run, const struct starlark_arguments *arguments,
                           struct starlark_value *result)
{
    return arguments->count > 0 && starlark_truth(arguments->values[0]) ? true : fail_with(run, arguments, " ");
}

static const struct starlark_function check_functions[] = {
    {"assert_eq", assert_eq}, {"assert_ne", assert_ne}, {"assert_", assert_}};

/* Runs the text to its end. */
static inline enum starlark_status run_text(const char *text, size_t len, const struct starlark_host *host,
                                            struct starlark_error *error)
{
    struct starlark_program *program;
    struct starlark *run;
    if (starlark_compile(&program, "test", text, len, check_functions, 3, error) == STARLARK_OK) {
        starlark_open(&run, program, host, error);
        starlark_close(run);
    }
    starlark_program_free(program);
    return error->status;
}

#endif
