/* The database's part of a deletion (delete.c). */
#ifndef COVEY_SERVER_INSTANCES_CHANGE_DELETE_ROWS_H
#define COVEY_SERVER_INSTANCES_CHANGE_DELETE_ROWS_H

#include "server/services/instances/instance.h"

/* Inside a write: deletes the instance with its snapshots, local backups and replicas. The caller sees to the root
 * volume, and calls instance_nics_publish() afterwards. */
int instance_delete_rows(struct sql *sql, const struct instance *instance, struct error *err);

#endif
