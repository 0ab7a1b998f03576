/* One health check of an application: its settings, the rules for its results, and running it. Any thread. */
#ifndef COVEY_SERVER_AGENT_APPLICATION_HEALTH_CHECK_H
#define COVEY_SERVER_AGENT_APPLICATION_HEALTH_CHECK_H

#include "server/agent/runtime/runtime.h"

enum { HEALTH_DETAIL_BYTES = 512 };
enum health_state { HEALTH_STARTING, HEALTH_HEALTHY, HEALTH_UNHEALTHY };

struct health {
    enum health_state state;
    int64_t failures; /* in a row */
    int64_t started_ms;
};

/* Returns "command", "retries", and in milliseconds "interval", "timeout", "start_period" and "start_interval". The
 * instance's keys take precedence over the image. NULL if there is no check. The caller releases it. Pure. */
json_t *health_check_settings(struct host *host, const InstanceSpec *spec, const json_t *image);
/* Applies a result. Pure. */
void health_apply(struct health *health, const json_t *settings, bool passed, int64_t now_ms);
/* Returns the pause before the next check. Pure. */
int64_t health_pause_ms(const struct health *health, const json_t *settings, int64_t now_ms);
/* Runs the command in the container, and describes a failure in `detail`. Blocks for about the timeout at most. */
bool health_check_run(struct host *host, const char *key, const json_t *settings, char detail[HEALTH_DETAIL_BYTES]);

#endif
