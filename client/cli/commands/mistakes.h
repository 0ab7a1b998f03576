/* Commands that are valid, but probably not what was meant. The client called as lxc or incus behaves like those. */
#ifndef COVEY_CLI_COMMANDS_MISTAKES_H
#define COVEY_CLI_COMMANDS_MISTAKES_H

#include "client/cli/core/cli.h"

/* Before `move` and `copy` within one server, whose second argument is a new name: refuses that of a member or a
 * remote, and for a move also that of a pool or a project. */
int mistake_check_new_name(struct cli *cli, struct covey_client *client, const char *name, const char *new_name,
                           struct error *err);
/* For `config get`, which has printed an empty line. `instance` is NULL for the server. */
void mistake_warn_of_unset_key(const struct cli *cli, const json_t *instance, const char *key);
/* Refuses a verb such as "list" in the place of a new snapshot's name. */
int mistake_check_snapshot_name(const struct cli *cli, const char *instance, const char *snapshot, struct error *err);
/* For `list`, which has found nothing: names the filters whose values were given alone, and so compared with names.
 * `instances` are all. */
void mistake_warn_of_filters(const struct cli *cli, const json_t *instances);

/* These add a hint to the failure in `err`, if a client's name was given instead of its file or its fingerprint. */
void mistake_hint_client_name(const struct cli *cli, const char *file, struct error *err);
void mistake_hint_fingerprints(struct cli *cli, struct covey_client *client, const char *name, struct error *err);

#endif
