/* Shell completion. The build generates the table of scripts. */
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

/* Prints the candidates for the last of `words`, one per line. The words exclude the program's name. */
void complete_words(struct cli *cli, int count, char **words, FILE *out);
int run_complete(struct cli *cli, struct error *err);
int run_completion(struct cli *cli, struct error *err);

#endif
