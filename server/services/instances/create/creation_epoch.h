/* A restored database may show an instance as unfinished that has been completed since, and may be running. The epoch
 * in which a creation began tells such a row from one that is really unfinished. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_CREATION_EPOCH_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_CREATION_EPOCH_H

#include "storage/db.h"

/* In the write that inserts the row. */
int creation_epoch_record(struct sql *sql, int64_t instance, struct error *err);
/* Whether the database may have been restored since the creation began. */
int creation_epoch_is_past(struct sql *sql, int64_t instance, bool *is_past, struct error *err);

#endif
