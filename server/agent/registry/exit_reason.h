/* Records whether a container stopped by its own decision. Any thread; the caller has marked the container as busy, or
 * the daemon is starting. */
#ifndef COVEY_SERVER_HOST_ENDS_H
#define COVEY_SERVER_HOST_ENDS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

/* Records that the container is running in these cgroups and that no stop was requested. */
void exit_reason__record_running(const struct host *host, const char *key, const json_t *groups);
/* Records that a stop was requested. */
void exit_reason__record_stop(const struct host *host, const char *key);
/* Records that the container is to stay stopped, until it is next found running or the host restarts. */
void exit_reason__record_final_stop(const struct host *host, const char *key);
void exit_reason__forget_final_stop(const struct host *host, const char *key);
/* Whether this process has recorded a final stop that still holds. */
bool exit_reason__has_own_final_stop(const struct host *host, const char *key);
/* Whether the container stopped without a request. With `seen`, this process watched it exit, so a killed monitor
 * counts too. */
bool exit_reason__was_unrequested(const struct host *host, const char *key, bool seen);

#endif
