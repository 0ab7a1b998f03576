/* What the restores of one instance and of a whole cluster share. */
#ifndef COVEY_CLI_COMMANDS_COPIES_RECOVER_H
#define COVEY_CLI_COMMANDS_COPIES_RECOVER_H

#include "client/cli/core/cli.h"

/* Like client_call(), for a method that downloads before it responds. */
int recover_call(struct covey_client *client, const char *method, json_t *request, json_t **response,
                 struct error *err);
/* Calls RecoverBackup and waits for its operation. Consumes the request. The caller releases *plan, which is a
 * RecoveryPlan, or NULL after a failure. */
int recover_run(struct cli *cli, struct covey_client *client, json_t *request, json_t **plan, struct error *err);
/* Restores the instance or volume that the arguments name. With `ask`, replacing anything needs a confirmation. */
int recover_one(struct cli *cli, bool ask, struct error *err);

#endif
