/* Shell completion. The build generates the two tables. */
#ifndef COVEY_CLI_CORE_COMPLETE_H
#define COVEY_CLI_CORE_COMPLETE_H

#include "client/cli/core/cli.h"

enum { CLI_COMPLETION_TIMEOUT_MS = 2 * 1000 };

/* A file of deploy/completion, which `covey completion SHELL` prints. */
struct completion_script {
    const char *shell, *text;
};
extern const struct completion_script completion_scripts[];
extern const size_t completion_script_count;

struct config_key {
    const char *section, *name; /* a star at the end of the name matches any suffix */
    bool is_switch;             /* the value is true or false */
};
extern const struct config_key config_keys[];
extern const size_t config_key_total;

/* Prints the candidates for the last of `words`, one per line. The words exclude the program's name. */
void complete_words(struct cli *cli, int count, char **words, FILE *out);
int run_complete(struct cli *cli, struct error *err);
int run_completion(struct cli *cli, struct error *err);

#endif
