/* What people mean when they type what works in Docker, Incus or Proxmox VE. Pure. Each result is static, or NULL. */
#ifndef COVEY_CLI_CORE_HABITS_H
#define COVEY_CLI_CORE_HABITS_H

#include "client/cli/core/cli.h"

/* Returns the command, possibly with flags, that is meant by an unknown word below `group` ("" is the top). */
const char *habit_command(const char *group, const char *word);
/* Returns advice for such a word, if no single command replaces it. */
const char *habit_command_advice(const char *group, const char *word);
/* Returns advice for a flag that the command lacks. `flag` is "--name" or "-x". */
const char *habit_flag_advice(const struct command *command, const char *flag);
/* After a failure, returns advice for a word of the command line that covey accepts, but with another meaning. */
const char *habit_misread_advice(const char *path, int argc, char *const *argv);

#endif
