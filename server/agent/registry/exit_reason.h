/* Records why a container stopped, and its newest request. Any thread; the caller has marked the container as busy, or
 * the daemon is starting. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_EXIT_REASON_H
#define COVEY_SERVER_AGENT_REGISTRY_EXIT_REASON_H

#include "server/agent/runtime/runtime.h"
#include <jansson.h>

/* Identifies the host's current run by the kernel's boot ID and the start time of process 1. A host that is itself a
 * container restarts without a boot. The caller frees the result. */
char *host_run(void);

/* Records that the container is running in these cgroups and that no stop was requested. */
void exit_reason__record_running(const struct host *host, const char *key, const json_t *groups);
/* Records that a stop was requested. */
void exit_reason__record_stop(const struct host *host, const char *key);
/* Records that the container is to stay stopped, until it is started or found running. */
void exit_reason__record_final_stop(const struct host *host, const char *key);
void exit_reason__forget_final_stop(const struct host *host, const char *key);
/* Records that an operation is asking the guest to shut down, and means to start it again. The record outlasts a lost
 * caller and this daemon, because the guest goes on shutting down. */
void exit_reason__record_temporary_stop(const struct host *host, const char *key, int64_t pid);
void exit_reason__forget_temporary_stop(const struct host *host, const char *key);
/* Forgets a temporary stop if the guest has rebooted instead, and now runs as `pid`. */
void exit_reason__follow_reboot(const struct host *host, const char *key, int64_t pid);
/* Records the generation of a start or stop. ABORTED if a higher one has been recorded; 0 is always admitted. */
int exit_reason__admit_generation(const struct host *host, const char *key, int64_t generation, struct error *err);
/* Whether the container stopped without a request. With `seen`, this process watched it exit, so a killed monitor
 * counts too. */
bool exit_reason__was_unrequested(const struct host *host, const struct runtime *runtime, const char *key, bool seen);

#endif
