/* The condition and the metrics of jobs (docs/design/jobs.md). On the leader. */
#ifndef COVEY_SERVER_HA_HEALTH_JOB_CHECKS_H
#define COVEY_SERVER_HA_HEALTH_JOB_CHECKS_H

#include "server/services/metrics/cluster_families.h"

void job_checks_register(void); /* at startup */
/* Replaces the conditions about jobs that keep automatic work waiting. Blocks. */
int check_jobs(struct error *err);
void add_job_metrics(struct cluster_samples *samples, struct arena *arena);

#endif
