/* Commands that start the processes which serve the devices of virtual machines. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_MACHINE_SERVERS_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_MACHINE_SERVERS_H

#include "server/helpers/common/command.h"

/* Both take the paths "sock", "lock" and "log". A share has the fields of a disk, and "program" and "users". */
int helper__serve_share(const json_t *in, json_t *out, struct error *err);
/* Takes "state", the directory of the TPM's state. */
int helper__serve_tpm(const json_t *in, json_t *out, struct error *err);

#endif
