/* The commands that power off or reboot the hosts of a cluster. */
#ifndef COVEY_CLI_COMMANDS_CLUSTER_SITE_H
#define COVEY_CLI_COMMANDS_CLUSTER_SITE_H

#include "client/cli/commands/commands.h"

command_function run_cluster_shutdown, run_cluster_resume_failover, run_cluster_reboot;

#endif
