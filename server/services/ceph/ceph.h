/* What other modules ask about the Ceph that covey has set up. Without one, each function returns at once and objects
 * to nothing. Otherwise it blocks while it asks Ceph. Texts live in the given arena. */
#ifndef COVEY_SERVER_SERVICES_CEPH_CEPH_H
#define COVEY_SERVER_SERVICES_CEPH_CEPH_H

#include "proto/core/core.h"

struct condition;
struct sql;

/* Whether covey has set Ceph up. Reads a file. */
bool ceph_is_managed(void);
/* Whether this shared pool is on that Ceph. Reads a file and a row. */
int ceph_holds_pool(struct sql *sql, int64_t pool, bool *out, struct error *err);

/* ---- on the leader ---- */

/* FAILED_PRECONDITION if Ceph would stop serving without the member's host. */
int ceph_check_evacuation(uint64_t member, struct arena *arena, struct error *err);
/* Returns what must end before the next host may shut down, or NULL. */
const char *ceph_maintenance_obstacle(struct arena *arena);
/* Returns why Ceph would stop serving without these members, or NULL. */
const char *ceph_forecast_outage(const uint64_t *members, size_t count, struct arena *arena);
/* Lists the faults of the daemons and their settings, as conditions of the kind WARNING_CEPH. */
size_t ceph_list_conditions(int64_t timeout_ms, struct arena *arena, struct condition **out);

/* ---- on any member ---- */

/* The volumes that can be read and written. Each value includes those before it. */
enum ceph_service { CEPH_SERVES_NOTHING, CEPH_SERVES_RBD, CEPH_SERVES_CEPHFS };
enum ceph_service ceph_current_service(void);
/* Before a shutdown of the host: waits some minutes for a recovery in progress, unless `is_interrupted`, and keeps Ceph
 * from copying the host's data elsewhere until the next start. */
void ceph_prepare_shutdown(bool (*is_interrupted)(void));
/* At the start of a shutdown of the host: tells the other members that this one still needs Ceph. Does not block. */
void ceph_announce_shutdown(void);
/* After the instances have stopped, if the shutdown was announced: unmaps the volumes. If Ceph cannot do without all
 * hosts that are shutting down, waits for a limited time until the other members have done so, unless `is_interrupted`.
 */
void ceph_finish_shutdown(bool (*is_interrupted)(void));

#endif
