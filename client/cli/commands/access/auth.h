/* The commands below `covey auth`, for the command table. */
#ifndef COVEY_CLI_COMMANDS_ACCESS_AUTH_H
#define COVEY_CLI_COMMANDS_ACCESS_AUTH_H

#include "client/cli/commands/commands.h"
#include "client/cli/commands/noun.h"

extern const struct noun noun_auth_groups, noun_provider_groups;

command_function run_auth_group_list, run_auth_permission_add, run_auth_permission_remove, run_auth_permission_list,
    run_auth_access, run_provider_group_list, run_provider_group_add, run_provider_group_remove, run_identity_list,
    run_identity_show, run_identity_info, run_identity_group_add, run_identity_group_remove, run_identity_block,
    run_identity_unblock, run_identity_delete;

#endif
