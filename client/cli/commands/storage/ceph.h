/* `covey ceph`, and the parts of it that `covey cluster form` shares. */
#ifndef COVEY_CLI_COMMANDS_STORAGE_CEPH_H
#define COVEY_CLI_COMMANDS_STORAGE_CEPH_H

#include "client/cli/core/cli.h"

int run_ceph_status(struct cli *cli, struct error *err);
int run_ceph_add(struct cli *cli, struct error *err);
int run_ceph_add_cephfs(struct cli *cli, struct error *err);
int run_ceph_replace(struct cli *cli, struct error *err);
int run_ceph_remove(struct cli *cli, struct error *err);
int run_ceph_remove_host(struct cli *cli, struct error *err);

/* Returns the plan that `method` makes once no other change is in progress, or NULL with an error. */
json_t *ceph_request_plan(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                          struct error *err);
void ceph_describe_plan(const json_t *plan, struct buf *out);
/* Gives each disk of the change the identity that its plan shows, so that no other disk can be erased. */
void ceph_pin_disks(json_t *change, const json_t *plan);
int ceph_apply_change(struct cli *cli, struct covey_client *client, json_t *change, struct error *err);

#endif
