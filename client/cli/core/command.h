/* Parses the command line. The program supplies the two tables (table.c and flags.c in the parent
 * directory). */
#ifndef COVEY_CLI_CORE_COMMAND_H
#define COVEY_CLI_CORE_COMMAND_H

#include "client/cli/core/cli.h"

extern const struct command command_table[];
extern const size_t command_count;
extern const struct flag flag_table[];
extern const size_t flag_table_count;

/* What a shared flag does in some commands, for their help. */
struct flag_meaning {
    const char *id;
    const char *paths; /* of the commands, separated by commas */
    const char *help;
};
extern const struct flag_meaning flag_meanings[];
extern const size_t flag_meaning_count;

#define COMMAND_GLOBAL_FLAGS "help,project,quiet,verbose,debug,force-local,dir,version"

const struct command *command_find(const char *path);
/* Returns the last word of the command if it is a visible, direct subcommand of `group` ("" is the top), or NULL. */
const char *command_word_below(const struct command *command, const char *group);
const struct flag *flag_find(const char *id);
/* Whether a comma-separated list contains the word. */
bool command_list_has(const char *list, const char *word);
/* Whether a comma-separated list of flag IDs contains the flag. */
bool flag_in_list(const struct flag *flag, const char *ids);
/* Includes the global flags. `command` may be NULL. */
bool command_has_flag(const struct command *command, const char *id);
/* Fills in the command, its arguments and its flags. The caller handles --help. *where is the deepest group or command
 * that was reached ("" is the top), also after an error. */
int command_parse(struct cli *cli, int argc, char **argv, const char **where, struct error *err);
/* Sets the error for a word that is not a command of `group`, with a suggestion if there is one. `next` is the
 * following word, or NULL. */
int command_unknown(const char *program, const char *group, const char *word, const char *next, struct error *err);
/* Sets the error for a flag that the command does not have. If `letter` is 0, the flag is `name`. */
int flag_unknown(const struct cli *cli, const struct command *command, const char *name, size_t len, char letter,
                 const char *arg, struct error *err);

#endif
