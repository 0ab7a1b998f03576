/* The record that an operation means to start an instance, in case the operation loses the member first
 * (docs/design/power.md). due_start_step.c acts on the records. On the leader. The functions change nothing while a
 * member is too old for the table. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_DUE_START_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_DUE_START_H

#include "server/services/instances/instance.h"

/* ---- inside a transaction ---- */

/* Records nothing for an instance that is at rest. */
int due_start_put(struct sql *sql, int64_t instance, const char *operation, struct error *err);
int due_start_exists(struct sql *sql, int64_t instance, bool *exists, struct error *err);
int due_start_delete(struct sql *sql, int64_t instance, struct error *err);
/* Keeps the records of operations that are still running. */
int due_start_delete_on_member(struct sql *sql, uint64_t member, struct error *err);

/* ---- outside transactions, with the instance locked; these block ---- */

/* Before `op` stops or moves an instance that should run. */
int due_start_record(struct op *op, int64_t instance, struct error *err);
/* False also if the database cannot be read. This one needs no job. */
bool due_start_is_recorded(int64_t instance);
/* Writes only if there is a record. */
int due_start_cancel(int64_t instance, struct error *err);

#endif
