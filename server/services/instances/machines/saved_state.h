/* The records of saved state: whether a stopped machine or a snapshot has it, and how much of the project's limits.disk
 * it takes. See docs/design/saved-state.md. On the leader, unless noted. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MACHINES_SAVED_STATE_H
#define COVEY_SERVER_SERVICES_INSTANCES_MACHINES_SAVED_STATE_H

#include "proto/rpc/agent_route.h"
#include "server/model/machines/machine_state_keys.h"
#include "server/services/instances/instance.h"

/* A machine with much memory on slow storage needs long. The member gives up earlier if QEMU makes no progress. */
enum { SAVED_STATE_MS = 60 * 60 * 1000 };

/* FAILED_PRECONDITION if the instance's type or configuration rules out a stateful stop or snapshot. Pure. */
int saved_state_check(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, bool snapshot,
                      struct arena *arena, struct error *err);
/* Returns the space that the machine's state counts as: limits.memory, which may be a share of the host's. Pure. */
int64_t saved_state_bytes(const struct instance *instance, int64_t host_memory);
/* Returns the member's memory. Outside a transaction. */
int64_t saved_state_host_memory(uint64_t member);

/* ---- inside a transaction ---- */

/* Counts the state of a snapshot, or with 0 that of a stop. Fails if it exceeds the project's limit. */
int saved_state_reserve(struct sql *sql, const struct instance *instance, int64_t snapshot, int64_t bytes,
                        struct error *err);
/* Records that the machine has the state of a stop. State that exists counts even if it exceeds the limit. */
int saved_state_record(struct sql *sql, const struct instance *instance, int64_t bytes, struct error *err);
/* After the machine has entered another project or pool: fails if its saved state exceeds the limit there. */
int saved_state_check_quota(struct sql *sql, const struct instance *instance, struct error *err);
/* Records that the machine has no state of a stop, or no longer. Does nothing for a container. */
int saved_state_forget(struct sql *sql, const struct instance *instance, struct error *err);
/* In a failover: the replica `to` of the snapshot `from` has its state too. */
int saved_state_pass_snapshot(struct sql *sql, const struct instance *instance, int64_t from, int64_t to,
                              struct error *err);
/* After that: the snapshots on the lost member keep their state. The replica may be older than the last stop, so the
 * machine is not stateful until state_files.h has found its state. */
int saved_state_fail_over(struct sql *sql, const struct instance *instance, struct error *err);
/* Such a snapshot holds a guest with the addresses of the instance that took over. Fails unless that one is stopped. */
int saved_state_check_identity(struct sql *sql, const struct instance *instance,
                               const Covey__V1__InstanceSnapshot *snapshot, struct error *err);

/* ---- outside a transaction; the caller holds the instance ---- */

/* Sends the request on this route as a stateful stop, and records the state. It can be repeated. After
 * FAILED_PRECONDITION the machine is as it was. */
int saved_state_stop(const struct instance *instance, Covey__Internal__V1__StopInstanceRequest request,
                     struct agent_route route, struct error *err);

#endif
