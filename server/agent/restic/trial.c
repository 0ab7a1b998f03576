/* See trial.h. */
#include "trial.h"

#include "server/agent/system/host_context.h"

enum { TRIAL_MS_MAX = 90 * 1000 }; /* for each step; a client waits, and restic would outlast an outage */

static int check_deadline(void *ud, const struct restic_progress *progress, struct error *err)
{
    return time_mono_ms() < *(const int64_t *)ud
               ? STATUS_OK
               : error_set(err, STATUS_DEADLINE_EXCEEDED, "restic has not finished in %d s", TRIAL_MS_MAX / 1000);
}

/* Takes `in`. */
static int run_step(struct host *host, const json_t *repository, const char *command, json_t *in, struct error *err)
{
    int64_t until_ms = time_mono_ms() + TRIAL_MS_MAX;
    const struct restic_job job = {repository, command, in, .watch = check_deadline, .ud = &until_ms};
    return restic_run(host, &job, NULL, err);
}

int restic_trial_create(struct host *host, const json_t *repository, struct error *err)
{
    return run_step(host, repository, "restic-init", NULL, err);
}

int restic_trial_save(struct host *host, const json_t *repository, struct error *err)
{
    return run_step(host, repository, "restic-trial",
                    json_pack("{s:I, s:I, s:I}", "uid", (json_int_t)host->map.uid, "gid", (json_int_t)host->map.gid,
                              "size", (json_int_t)host->map.size),
                    err);
}

int restic_trial_remove(struct host *host, const json_t *repository, struct error *err)
{
    return run_step(host, repository, "restic-remove-trial", NULL, err);
}
