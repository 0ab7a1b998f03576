/* Shared by the files of this directory. */
#ifndef COVEY_SERVER_SERVICES_HISTORY_HISTORY_H
#define COVEY_SERVER_SERVICES_HISTORY_HISTORY_H

#include "series.h"

/* Measures this host from /proc. CPU is in seconds, and everything else in bytes. */
void history__measure_host(const char *state_directory, double values[QUANTITIES]);

void history__observe_pools(void); /* at startup */

void history__start_sampling(void);
const char *history__member_path(struct arena *arena);
const char *history__instance_path(const char *project, const char *id, struct arena *arena);

#endif
