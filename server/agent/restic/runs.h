/* Runs the commands of covey-archive that use restic (server/helpers/archive/restic/restic.h). Any thread; blocks.
 *
 * A repository is described in JSON, as the helper takes it: "target" (the backup target's name), "label" (for errors),
 * "path" (below the target), "location" (restic's --repo), "directory" (the mount that contains it, or ""),
 * "unmarked" (that mount is being added as a target), "encryption_keys" and "bytes_per_second", and for a bucket
 * "access_key", "secret_key", "session_token", "region", "virtual_host", "authorities", "proxy" and "proxy_ignore". */
#ifndef COVEY_SERVER_AGENT_RESTIC_RUNS_H
#define COVEY_SERVER_AGENT_RESTIC_RUNS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

struct restic_progress {
    int64_t bytes; /* of files, read or written so far */
    bool waiting;  /* for another process's lock */
};

struct restic_job {
    const json_t *repository;
    const char *command;
    json_t *in; /* taken */
    /* Called at least twice a second. An error stops restic, and is the job's result. May be NULL. */
    int (*watch)(void *ud, const struct restic_progress *progress, struct error *err);
    /* For a command that outputs data: reads that from `fd`, and takes the place of `watch`. */
    int (*read)(void *ud, int fd, struct error *err);
    void *ud;
};
/* The caller releases *out, whose "items" are the records that the command has sent; `out` may be NULL. UNKNOWN if the
 * daemon's stop has interrupted the job. */
int restic_run(struct host *host, const struct restic_job *job, json_t **out, struct error *err);

/* ---- what a killed or failed run leaves behind ---- */

/* `notify` is called when there is something for restic_clean_runs(), and must not block. */
void restic_watch_runs(void (*notify)(void));
/* Returns the repository at `path` in a target, or NULL with an error. The caller releases it. */
typedef json_t *restic_resolver(const char *target, const char *path, struct error *err);
/* Removes the locks and the temporary files of this member's runs that have ended. Returns false if some remain. */
bool restic_clean_runs(struct host *host, restic_resolver *resolve);

#endif
