/* A placement scriptlet as a Starlark program, in covey-scriptlet. */
#ifndef COVEY_SERVER_SCRIPTLET_PROGRAM_H
#define COVEY_SERVER_SCRIPTLET_PROGRAM_H

#include "server/lib/starlark/starlark.h"
#include "wire.h"

/* Who answers its functions and takes its lines. */
struct program_host {
    /* `values`: one for each parameter, None where it was not given. False after starlark_fail(). */
    bool (*call)(enum scriptlet_function function, struct starlark *run, const struct starlark_value *values,
                 struct starlark_value *result);
    void (*line)(enum scriptlet_level level, const char *text, size_t len);
};

struct program {
    const struct program_host *host;
    struct starlark_program *compiled;
    struct starlark *run;
    struct starlark_value entry;
    bool placing; /* the entry runs: only then may functions be called */
    struct starlark_error error;
};

/*
 * Compiles the text, runs its top level and looks for its entry. False: error.text says why, error.line is 0 when that is
 * not about one place. `program` stays where it is until program_close(), which is called in any case.
 */
bool program_open(struct program *program, const struct program_host *host, const char *file, const char *text,
                  size_t len, unsigned time_ms);
void program_close(struct program *program);

/*
 * Calls the entry with one value for each of its parameters. END_DONE, END_FAILED with `error`, or END_RETURNED with the
 * repr() of what it returned in error.text.
 */
enum scriptlet_end program_place(struct program *program, const struct starlark_value *arguments);

/* How much of a text of `len` bytes fits into `max` without a part of a character. */
size_t text_cut(const char *text, size_t len, size_t max);

#endif
