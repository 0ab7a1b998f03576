/* The options of launch and init that correspond to those of `docker run`. */
#ifndef COVEY_CLI_COMMANDS_LAUNCH_H
#define COVEY_CLI_COMMANDS_LAUNCH_H

#include "client/cli/core/cli.h"

struct launch {
    struct cli *cli;
    struct covey_client *client;
    bool needs_application;
    json_t *missing; /* the disks whose volumes are created once the instance has a member */
    json_t *created; /* requests that name those volumes */
};

void launch_init(struct launch *launch, struct cli *cli, struct covey_client *client);
void launch_clear(struct launch *launch);
/* Adds the options to a creation request. `pool` is that of the root disk. Changes nothing on the server. */
int launch_extend_request(struct launch *launch, const char *pool, json_t *request, struct error *err);
/* Checks that the options apply to the new instance, and creates and attaches its missing volumes. */
int launch_complete(struct launch *launch, const char *name, struct error *err);
/* After a failure, if one of the options was given: deletes the instance and its new volumes, and says so in `err`. */
void launch_undo(struct launch *launch, const char *name, struct error *err);
/* Starts the instance, and attaches to it with --console. Sets *started unless the start has failed. */
int launch_start(struct launch *launch, const char *name, bool *started, struct error *err);

#endif
