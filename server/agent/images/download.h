/* Runs covey-download, the program that makes the daemon's HTTP requests. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_IMAGES_DOWNLOAD_H
#define COVEY_SERVER_AGENT_IMAGES_DOWNLOAD_H

#include "proto/core/error.h"
#include <jansson.h>

struct host;

/* Takes `in`. The caller releases *out; `out` may be NULL. */
int host_run_downloader(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                        struct error *err);

#endif
