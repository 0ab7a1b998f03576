/* The commands of covey-instance and covey-archive, and their JSON input. The programs are single-threaded unless a
 * header says otherwise. Every function may block; the daemon limits the time. */
#ifndef COVEY_HELPERS_COMMON_COMMAND_H
#define COVEY_HELPERS_COMMON_COMMAND_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    HELPER_INPUT_BYTES_MAX = 64 << 20, /* the whole configuration of an instance, escaped */
    HELPER_CONTROL_FD = 3,
    HELPER_PATH_BYTES_MAX = 4096, /* the path of an entry in an archive */
};

/* A command reads `in`, and fills `out` or the error. */
typedef int (*helper_command)(const json_t *in, json_t *out, struct error *err);
struct helper_entry {
    const char *name;
    helper_command run;
    bool dies_with_daemon; /* the next daemon cleans up and starts the work again */
};
/* Call this first in a program. */
void helper__prepare(const char *program);
/* Runs the command that argv names, and returns the exit code of the process. */
int helper__main(const char *program, int argc, char **argv, const struct helper_entry *commands, size_t count);
/* Returns the answer of a command that has failed. */
json_t *helper__error_answer(const struct error *err);

/* Returns a string field, or "". */
const char *helper__text(const json_t *in, const char *key);
/* Returns an integer field, or `otherwise`. */
int64_t helper__number(const json_t *in, const char *key, int64_t otherwise);

#endif
