/* Help texts and manual pages, both generated from the command table. */
#ifndef COVEY_CLI_CORE_HELP_H
#define COVEY_CLI_CORE_HELP_H

#include "client/cli/core/cli.h"

#define HELP_PROGRAM_SUMMARY "Manage containers and virtual machines on a covey server or cluster"
#define HELP_PROGRAM_DESCRIPTION                                                                                       \
    "Commands use the local daemon by default. To use another server, add it with \"covey remote add\" and put its "   \
    "name and a colon before an argument."

/* Prints the help of a command or of a group ("" is the top). */
void command_help(const struct cli *cli, const char *path, FILE *out);
/* Writes covey.1, and covey-COMMAND.1 for every command and group, to the directory that the argument names. */
int run_manpage(struct cli *cli, struct error *err);

#endif
