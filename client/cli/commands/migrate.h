/* Copying instances and volumes between two servers. */
#ifndef COVEY_CLI_COMMANDS_MIGRATE_H
#define COVEY_CLI_COMMANDS_MIGRATE_H

#include "client/cli/core/cli.h"

/* Reads --mode: true for push, false for pull. */
int migration_mode(const struct cli *cli, bool *push, struct error *err);
/* Returns the URL, secrets and certificate with which another server joins an operation of `client`. The caller owns
 * *peer. */
int migration_peer(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **peer,
                   struct error *err);
/* Makes `from` offer the instance, and completes the creation request. *operation is the ID of the offer, which the
 * caller cancels if the creation fails, and frees even after an error. */
int migration_source(struct cli *cli, struct covey_client *from, const char *name, json_t *request, char **operation,
                     struct error *err);
/* Makes `to` create the instance and `from` send the data. The caller waits for *operation, the creation. */
int migration_push(struct cli *cli, struct covey_client *from, const char *name, struct covey_client *to,
                   json_t *request, json_t **operation, struct error *err);

#endif
