/* Changes the owners of a container's files when its ID map has changed. */
#ifndef COVEY_SERVER_AGENT_STORAGE_OWNERS_H
#define COVEY_SERVER_AGENT_STORAGE_OWNERS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

struct host_job;

/* Before a start: shifts the files to the map that the container will use. If *progress is set, the work continues and
 * the caller must call again; the caller frees that text. */
int owners__follow(struct host *host, const InstanceSpec *spec, char **progress, struct error *err);
/* Before a stopped container's files are accessed: completes a shift that a crash interrupted. Blocks. */
int owners__finish(const struct host_job *job, const InstanceSpec *spec, struct error *err);
/* Interrupts all shifts. The container's next start resumes its shift. */
void owners__stop_all(struct host *host);
/* Runs the helper's command "shift" for a volume that no guest uses, even if it is full. Takes `in`. */
int owners__shift(struct host *host, json_t *in, struct error *err);

#endif
