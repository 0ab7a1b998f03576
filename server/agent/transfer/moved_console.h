/* The console log of a machine that arrives in a live move. The source's output becomes the target's console.log.1,
 * so it can be completed after the switch, while the supervisor appends to console.log. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MOVED_CONSOLE_H
#define COVEY_SERVER_AGENT_TRANSFER_MOVED_CONSOLE_H

#include "server/agent/system/specs.h"

/* Before the supervisor starts: joins the two files that were copied into the log directory. It can be repeated. */
int moved_console__prepare(const char *directory, struct error *err);
/* Replaces their content with the source's whole output, unless the log was rotated or cleared since. Does nothing
 * after a call with `last`. */
int moved_console__update(const char *directory, const struct buf *output, bool last, struct error *err);

/* Prepares the log directory of a valid specification. A move must not fail for a log, so this only logs a failure. */
void moved_console__expect(struct host *host, const InstanceSpec *spec);
/* Fetches the output of the request's source, and updates the log of its machine. The first call after the move's
 * decision completes the log. */
int moved_console__pull(struct host *host, const Covey__Internal__V1__PullInstanceRequest *request, struct error *err);

#endif
