/* The screen of a virtual machine. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_SCREEN_H
#define COVEY_CLI_COMMANDS_INSTANCES_SCREEN_H

#include "client/cli/core/cli.h"

/* Shows the screen in a SPICE viewer until that disconnects or the machine stops. */
int cli_screen(struct cli *cli, struct covey_client *client, const char *name, struct error *err);

#endif
