/* The commands that set up a project for a team. */
#ifndef COVEY_CLI_COMMANDS_ACCESS_PROJECT_H
#define COVEY_CLI_COMMANDS_ACCESS_PROJECT_H

#include "client/cli/commands/commands.h"

command_function run_project_setup, run_project_invite;

#endif
