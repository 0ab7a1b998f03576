/* The commands of `covey alert`. */
#ifndef COVEY_CLI_COMMANDS_CLUSTER_ALERT_H
#define COVEY_CLI_COMMANDS_CLUSTER_ALERT_H

#include "client/cli/commands/commands.h"

extern const struct noun noun_alert_receivers;
command_function run_alert_add, run_alert_set, run_alert_remove, run_alert_list, run_alert_test;

#endif
