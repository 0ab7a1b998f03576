/* Shows the output of instances. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_LOGS_H
#define COVEY_CLI_COMMANDS_INSTANCES_LOGS_H

#include "client/cli/core/cli.h"

/* Prints the console log, and follows it if the request says so. Consumes the request. */
int logs_print(struct cli *cli, struct covey_client *client, json_t *request, struct error *err);
/* Parses --wait and --timeout. *limit_ms is 0 without --wait. */
int logs_wait_limit(struct cli *cli, int64_t *limit_ms, struct error *err);
/* With --wait: waits until a started instance is healthy. Otherwise prints the end of its log, and fails. */
int logs_wait_until_healthy(struct cli *cli, struct covey_client *client, const char *name, struct error *err);

#endif
