/* Runs helper programs that read a JSON request and write a JSON response. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_HELPER_H
#define COVEY_SERVER_AGENT_SYSTEM_HELPER_H

#include "proto/core/process.h"
#include "specs.h"
#include <jansson.h>

/* Sets host->helper and host->archive_helper. Fails with FAILED_PRECONDITION if covey-instance cannot be run. */
int host__find_helpers(struct host *host, struct error *err);
/* Returns the path of covey-instance, which is valid as long as the host. */
const char *host_helper_path(const struct host *host);

/* Runs a command of covey-instance or covey-archive. Takes `in`. The caller releases *out; `out` may be NULL. */
int host__helper(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                 struct error *err);
/* The same for another program with this protocol. `name` appears in error messages. */
int host__program(const char *name, const char *const argv[], const char *const env[], json_t *in,
                  struct process_limit limit, json_t **out, struct error *err);
/* Returns the error that a helper's response contains, or STATUS_OK. */
int host__answer_status(const json_t *answer, struct error *err);

#endif
