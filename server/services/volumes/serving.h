/* Volumes that hold a member's own images or backups, as others see them. */
#ifndef COVEY_SERVER_VOLUMES_SERVING_H
#define COVEY_SERVER_VOLUMES_SERVING_H

#include "volumes.h"

/* Nobody copies such a volume or makes backups of it: FAILED_PRECONDITION. Inside of transactions. */
int volume_check_copy(struct sql *sql, const struct volume *volume, struct error *err);

#endif
