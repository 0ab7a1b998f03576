/* The temporary repository with which the test of a target does what a backup does. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_RESTIC_TRIAL_H
#define COVEY_SERVER_AGENT_RESTIC_TRIAL_H

#include "runs.h"

int restic_trial_create(struct host *host, const json_t *repository, struct error *err);
/* Saves a small directory, with the confinement and the UID/GID map of an unprivileged container's backup. */
int restic_trial_save(struct host *host, const json_t *repository, struct error *err);
/* Only for a directory. The name of the repository must begin with BUCKET_PROBE_PREFIX. */
int restic_trial_remove(struct host *host, const json_t *repository, struct error *err);

#endif
