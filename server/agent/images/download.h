/* Runs covey-download, the program that makes the daemon's HTTP requests. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_IMAGES_DOWNLOAD_H
#define COVEY_SERVER_AGENT_IMAGES_DOWNLOAD_H

#include "proto/core/error.h"
#include <jansson.h>

struct host;

/* Takes `in`. The caller releases *out; `out` may be NULL. */
int host_run_downloader(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                        struct error *err);
/* The same for a request to a bucket. STATUS_UNKNOWN if the daemon's stop has interrupted it, so that its operation
 * runs again. */
int host_run_bucket_request(const char *command, json_t *in, json_t **out, struct error *err);
/* The same for the command `notify`, which the daemon's stop interrupts. */
int host_run_notifier(json_t *in, int64_t timeout_ms, json_t **out, struct error *err);
/* FAILED_PRECONDITION unless the directory of a backup target is mounted on this member. */
int host_check_backup_directory(const char *directory, struct error *err);
/* When the daemon begins to stop. From then on, the first such request that takes a few seconds ends all of them. */
void host_limit_bucket_requests(void);

#endif
