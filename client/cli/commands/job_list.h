/* The table of jobs in `operation list`. */
#ifndef COVEY_CLI_COMMANDS_JOB_LIST_H
#define COVEY_CLI_COMMANDS_JOB_LIST_H

#include "client/cli/core/cli.h"

/* For --jobs: prints the jobs in the chosen format. */
int job_list_print(struct cli *cli, struct covey_client *client, struct error *err);
/* Prints the jobs below a table for people, if there are any and the server can list them. */
int job_list_append(struct cli *cli, struct covey_client *client, struct error *err);

#endif
