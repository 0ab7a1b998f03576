/* Disk usage in `storage info`, `info` and `storage volume info`. */
#ifndef COVEY_CLI_COMMANDS_USAGE_H
#define COVEY_CLI_COMMANDS_USAGE_H

#include "client/cli/core/cli.h"

/* Prints the YAML key `usage`: how full the pool is on each member, and what it holds. Prints nothing for a stock
 * client's name, or if the server lacks the method. */
int cli_print_pool_usage(struct cli *cli, struct covey_client *client, const char *pool, struct error *err);
/* Prints the section "Disk usage" of an instance's state, which must have a disk. */
void cli_print_disk_usage(const json_t *instance, const json_t *state);
/* " (measured 5 min ago)" for an object with an `age_seconds` of a minute or more, or else "". */
const char *cli_age_note(const json_t *object, struct arena *arena);

#endif
