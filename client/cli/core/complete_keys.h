/* Shell completion of configuration keys and their values, from the tables in server/model. */
#ifndef COVEY_CLI_COMPLETE_KEYS_H
#define COVEY_CLI_COMPLETE_KEYS_H

#include <stdio.h>

/* Prints the keys of a command, such as "network set", that begin with `typed`. `server` selects the server's keys
 * for a "config" command. With `with_value`, keys end in "=", and after the "=" the allowed values are offered. */
void complete_keys(const char *command, bool server, const char *typed, bool with_value, FILE *out);

#endif
