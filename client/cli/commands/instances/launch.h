/* The options of launch and init that correspond to those of `docker run`. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_LAUNCH_H
#define COVEY_CLI_COMMANDS_INSTANCES_LAUNCH_H

#include "client/cli/core/cli.h"

struct launch {
    struct cli *cli;
    struct covey_client *client;
    const char *special; /* names the first option that only an application can have, or is NULL */
    json_t *missing;     /* the disks whose volumes do not exist yet */
    json_t *fillable;    /* the disks that get initial.copy if the instance is an application */
    json_t *created;     /* requests that name the new volumes */
    struct arena arena;  /* of messages */
};

void launch_init(struct launch *launch, struct cli *cli, struct covey_client *client);
void launch_clear(struct launch *launch);
/* Adds the options to a creation request. `pool` is that of the root disk. Changes nothing on the server. */
int launch_extend_request(struct launch *launch, const char *pool, json_t *request, struct error *err);
/* Creates the missing volumes on the member that the request would get, and adds their disks to the request. The
 * instance therefore never exists without its disks, whenever this program ends. */
int launch_create_volumes(struct launch *launch, json_t *request, struct error *err);
/* After a failure, if one of the options was given: deletes the instance unless `name` is NULL, and the new volumes,
 * and says so in `err`. */
void launch_undo(struct launch *launch, const char *name, struct error *err);
/* Checks that the options apply to the new instance. With `start`, starts it and applies --console or --wait. Undoes
 * the launch after a failure, unless the instance has run. */
int launch_finish(struct launch *launch, const char *name, bool start, struct error *err);

#endif
