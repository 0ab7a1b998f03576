/* The commands that remove a member, or give up what a lost member has. */
#ifndef COVEY_CLI_COMMANDS_CLUSTER_LOST_MEMBER_H
#define COVEY_CLI_COMMANDS_CLUSTER_LOST_MEMBER_H

#include "client/cli/commands/commands.h"

command_function run_cluster_give_up;

#endif
