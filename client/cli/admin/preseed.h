/* The preseed: the configuration that `admin init` reads from YAML or builds from a dialogue, and then applies. */
#ifndef COVEY_CLI_ADMIN_PRESEED_H
#define COVEY_CLI_ADMIN_PRESEED_H

#include "client/cli/core/cli.h"

json_t *preseed_parse(const char *text, size_t len, struct error *err);
json_t *preseed_empty(void);
/* Adds a pool and makes it the default profile's root disk. Takes `config`, which may be NULL. */
void preseed_add_pool(json_t *preseed, const char *name, const char *driver, json_t *config);
/* For a set-up without questions. If a standalone server has neither a managed network nor a NIC in its default
 * profile, adds a bridge with the first free name lxdbrN, and a NIC on it. */
int preseed_add_bridge(struct covey_client *client, json_t *preseed, struct error *err);
int preseed_apply(struct cli *cli, struct covey_client *client, json_t *preseed, struct error *err);
/* Returns a new preseed that recreates the server's configuration, and warns about everything that it leaves out. */
int preseed_dump(struct covey_client *client, bool with_secrets, json_t **preseed, struct error *err);
/* Whether the value of this server key is a custom volume, as POOL/VOLUME. */
bool preseed_key_names_volume(const char *key);
/* Returns a new reference to the network's key "parent" on the member that answers. NULL if the key is unset there, and
 * on a standalone server. */
int preseed_own_parent(struct covey_client *client, const char *project, const char *network, json_t **parent,
                       struct error *err);
int init_interactive(struct cli *cli, struct covey_client *client, struct error *err);
/* Derives name, address and certificate from the join token, and reads the certificate if a path is given. */
int join_complete(json_t *cluster, struct error *err);
char *driver_list(const json_t *server, const bool *remote);
bool driver_known(const char *list, const char *name);

#endif
