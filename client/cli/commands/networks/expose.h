/* `covey expose` and `covey unexpose`, and the exposed ports that other commands show. The rules are those of the
 * server's service Exposures. */
#ifndef COVEY_CLI_COMMANDS_NETWORKS_EXPOSE_H
#define COVEY_CLI_COMMANDS_NETWORKS_EXPOSE_H

#include "client/cli/commands/commands.h"

command_function run_expose, run_unexpose; /* expose.c */

/* ---- expose_list.c ---- */

command_function run_expose_list;
/* Formats the external end of an Exposure or an InstancePort, such as "192.0.2.50:80", "[2001:db8::50]:53/udp" or
 * "192.0.2.51:*". The caller frees it. */
char *exposure_endpoint(const json_t *exposure);
/* Formats its health, such as "online" or "blocked: ACLs admit no client from outside". The caller frees it. */
char *exposure_health(const json_t *exposure);
/* Lists the exposures with their health. `instance` is "" for all. The caller releases *exposures, an array. */
int exposures_read(struct cli *cli, struct covey_client *client, const char *instance, json_t **exposures,
                   struct error *err);
/* Prints the section of `info`, if any port leads to the instance. */
void cli_show_exposures(struct cli *cli, struct covey_client *client, const char *instance);
/* Gives each exposed instance of the array the key "exposed", with one endpoint on each line. */
int cli_mark_exposed(struct cli *cli, struct covey_client *client, json_t *instances, bool *any, struct error *err);

#endif
