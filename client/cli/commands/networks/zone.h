/* The commands of `network zone` that the generic functions of noun.c do not serve. */
#ifndef COVEY_CLI_COMMANDS_NETWORKS_ZONE_H
#define COVEY_CLI_COMMANDS_NETWORKS_ZONE_H

#include "client/cli/commands/noun.h"

extern const struct noun noun_network_zones, noun_zone_records;

int run_zone_list(struct cli *cli, struct error *err);
int run_zone_record_list(struct cli *cli, struct error *err);
int run_zone_record_create(struct cli *cli, struct error *err);
int run_zone_record_show(struct cli *cli, struct error *err);
int run_zone_record_get(struct cli *cli, struct error *err);
int run_zone_record_set(struct cli *cli, struct error *err);
int run_zone_record_unset(struct cli *cli, struct error *err);
int run_zone_record_edit(struct cli *cli, struct error *err);
int run_zone_record_delete(struct cli *cli, struct error *err);
int run_zone_entry_add(struct cli *cli, struct error *err);
int run_zone_entry_remove(struct cli *cli, struct error *err);

#endif
