/* Whether a container's end was its own decision. Thread: any; the caller works on the container, or the daemon starts. */
#ifndef COVEY_SERVER_HOST_ENDS_H
#define COVEY_SERVER_HOST_ENDS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

/* It runs, with these control groups, and nobody wants it to end. */
void ends__expect_none(const struct host *host, const char *key, const json_t *groups);
/* Somebody does, from now on. */
void ends__ask(const struct host *host, const char *key);
/* It has ended: nobody had asked for that. `seen`: this process watched it, so that a killed monitor counts, too. */
bool ends__was_alone(const struct host *host, const char *key, bool seen);
/* When a process started, in clock ticks since the boot; -1 when it is gone. */
int64_t ends__start_ticks(int64_t pid);

#endif
