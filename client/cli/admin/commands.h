/* The administration commands, which the command table refers to. */
#ifndef COVEY_CLI_ADMIN_COMMANDS_H
#define COVEY_CLI_ADMIN_COMMANDS_H

#include "client/cli/core/cli.h"

int run_admin_init(struct cli *cli, struct error *err);
int run_admin_waitready(struct cli *cli, struct error *err);
int run_admin_shutdown(struct cli *cli, struct error *err);
int run_admin_sql(struct cli *cli, struct error *err);
int run_admin_cluster_list_database(struct cli *cli, struct error *err);
int run_admin_cluster_show(struct cli *cli, struct error *err);
int run_admin_cluster_edit(struct cli *cli, struct error *err);
int run_admin_cluster_set_address(struct cli *cli, struct error *err);
int run_admin_cluster_recover(struct cli *cli, struct error *err);
int run_admin_cluster_remove_raft_node(struct cli *cli, struct error *err);
int run_admin_cluster_rescue(struct cli *cli, struct error *err);
int run_admin_cluster_backup(struct cli *cli, struct error *err);
int run_admin_cluster_restore(struct cli *cli, struct error *err);
int run_admin_activateifneeded(struct cli *cli, struct error *err);
int run_admin_bridge_config(struct cli *cli, struct error *err);
int run_admin_doctor(struct cli *cli, struct error *err);
int run_admin_selftest(struct cli *cli, struct error *err);
int run_admin_recover(struct cli *cli, struct error *err);
int run_cluster_form(struct cli *cli, struct error *err);
int run_daemon(struct cli *cli, struct error *err);

#endif
