/* Tells a member that a failover or its own shutdown has evacuated from one that an administrator has evacuated. The
 * marks end when the member is restored. These functions run inside a transaction. */
#ifndef COVEY_SERVER_CLUSTER_FAILOVER_MARK_H
#define COVEY_SERVER_CLUSTER_FAILOVER_MARK_H

#include "storage/sql.h"

/* These do nothing until all members know the mark. A member whose instances have failed over while its host answered
 * pings has the mark although it is in service. */
int member_mark_failed_over(struct sql *sql, uint64_t member, struct error *err);
int member_unmark_failed_over(struct sql *sql, uint64_t member, struct error *err);
int member_has_failover_mark(struct sql *sql, uint64_t member, bool *failed_over, struct error *err);
/* Whether it has the mark and is evacuated. */
int member_has_failed_over(struct sql *sql, uint64_t member, bool *failed_over, struct error *err);

/* A key of the member. It stays until the instances are back, although the member is in service before that. */
#define SHUTDOWN_MARK "volatile.evacuate.shutdown"
int member_has_shutdown_mark(struct sql *sql, uint64_t member, bool *marked, struct error *err);

/* Whether an administrator has evacuated the member. */
int member_in_maintenance(struct sql *sql, uint64_t member, bool *out, struct error *err);

#endif
