/* Volumes that hold a member's own images or backups. */
#ifndef COVEY_SERVER_VOLUMES_SERVING_H
#define COVEY_SERVER_VOLUMES_SERVING_H

#include "volumes.h"

/* Inside a transaction: FAILED_PRECONDITION for such a volume, which cannot be copied or backed up. */
int volume_check_copy(struct sql *sql, const struct volume *volume, struct error *err);

#endif
