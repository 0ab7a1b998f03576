/* What `covey backup recover` and `covey backup restore` share. */
#ifndef COVEY_CLI_COMMANDS_COPIES_RECOVER_H
#define COVEY_CLI_COMMANDS_COPIES_RECOVER_H

#include "client/cli/core/cli.h"

/* Like client_call(), for a method that downloads before it responds. */
int recover_call(struct covey_client *client, const char *method, json_t *request, json_t **response,
                 struct error *err);
/* Calls RecoverBackup and waits for its operation. Consumes the request. The caller releases *plan, which is a
 * RecoveryPlan, or NULL after a failure. */
int recover_run(struct cli *cli, struct covey_client *client, json_t *request, json_t **plan, struct error *err);

#endif
