/* The daemon's view of the instance table. Any thread; never waits for a helper. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_STATUSES_H
#define COVEY_SERVER_AGENT_REGISTRY_STATUSES_H

#include "server/agent/system/specs.h"

#define AUTOMATIC_START_CANCELLED "The automatic start was cancelled: the instance has been started, stopped or moved"

/* Returns the statuses of all containers that this host knows, allocated in `arena`. */
void host_instances(struct host *host, struct arena *arena, InstanceStatus ***out, size_t *count);
/* Returns the volatile.uuid with which an instance was last started, or its root volume's ID if an earlier version
 * started it. Empty if neither is known. Reads a file. */
const char *host_started_id(const struct host *host, const char *project, const char *name, struct arena *arena);
/* Whether a user's stop has reached the container since it last ran. The database may not have recorded it. */
bool host_has_final_stop(const struct host *host, const char *project, const char *name);
/* Like host_instances(), and also sets `final_stop` and `generation`, for which it reads links. */
void host_instances_for_leader(struct host *host, struct arena *arena, InstanceStatus ***out, size_t *count);
/* Whether the host has booted, or has shut down its containers, since host_boot_note_handled(). */
bool host_boot_is_new(struct host *host);
void host_boot_note_handled(const struct host *host);
void host_boot_note_shutdown(const struct host *host);
/* Sets `autostart_done` in the lists for the leader, whose due starts wait for this. */
void host_note_autostart_done(struct host *host);
/* Returns the registry's key of an instance. The caller frees it. */
char *host_container_name(const char *project, const char *name);

#endif
