/* Copying instances and volumes between two servers. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_TRANSFER_H
#define COVEY_CLI_COMMANDS_INSTANCES_TRANSFER_H

#include "client/cli/core/cli.h"

/* One side of a transfer. `start` starts its operation and takes `peer`: the URL, secrets and certificate of the other
 * side's operation, or NULL if this side is to wait for a connection. */
struct transfer_side {
    struct covey_client *client;
    int (*start)(struct cli *cli, const struct transfer_side *side, json_t *peer, json_t **operation,
                 struct error *err);
    const void *ud;
};

/* Validates --mode. */
int transfer_check_mode(const struct cli *cli, struct error *err);
/* Starts both sides in the order that --mode requires, and waits for both. The caller owns *received, the receiver's
 * operation, which may be set even after an error. It has the sender's operation as TRANSFER_SENDER. */
#define TRANSFER_SENDER "sender"
int transfer_run(struct cli *cli, const struct transfer_side *sender, const struct transfer_side *receiver,
                 json_t **received, struct error *err);
/* Completes the `source` of a creation request for a receiver's `start`. Takes `peer`. */
void transfer_set_source(json_t *request, json_t *peer);

/* Copies an instance or a snapshot with the creation request `request`. *received is as for transfer_run(). */
int transfer_instance(struct cli *cli, struct covey_client *from, const char *name, struct covey_client *to,
                      json_t *request, json_t **received, struct error *err);

#endif
