/* A placement scriptlet as a Starlark program, in covey-scriptlet. */
#ifndef COVEY_SERVER_SCRIPTLET_PROGRAM_H
#define COVEY_SERVER_SCRIPTLET_PROGRAM_H

#include "server/lib/starlark/starlark.h"
#include "wire.h"

/* The callbacks that answer its function calls and receive its log lines. */
struct program_host {
    /* `values` has one value for each parameter, or None if it was omitted. Returns false after starlark_fail(). */
    bool (*call)(enum scriptlet_function function, struct starlark *run, const struct starlark_value *values,
                 struct starlark_value *result);
    void (*line)(enum scriptlet_level level, const char *text, size_t len);
};

struct program {
    const struct program_host *host;
    struct starlark_program *compiled;
    struct starlark *run;
    struct starlark_value entry;
    bool placing; /* whether the entry is running; only then may functions be called */
    struct starlark_error error;
};

/* Compiles the text, runs its top level and finds its entry. On failure it returns false with error.text, and
 * error.line is 0 if the error has no position. `program` must not move until program_close(), which must always be
 * called. */
bool program_open(struct program *program, const struct program_host *host, const char *file, const char *text,
                  size_t len, unsigned time_ms);
void program_close(struct program *program);

/* Calls the entry with one value for each parameter. Returns END_DONE, END_FAILED with `error`, or END_RETURNED with
 * the repr() of the result in error.text. */
enum scriptlet_end program_place(struct program *program, const struct starlark_value *arguments);

/* Returns how many of `len` bytes fit into `max` without splitting a character. */
size_t text_cut(const char *text, size_t len, size_t max);

#endif
