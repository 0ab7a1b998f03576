/* Decides which btrfs pool is scrubbed next. The hosts keep the dates, so a scrub that a host has missed is made up
 * for, and the schedule writes nothing to the database. Runs on the leader, on one thread at a time. */
#ifndef COVEY_SERVER_HEALTH_SCRUBS_H
#define COVEY_SERVER_HEALTH_SCRUBS_H

#include "disk_survey.h"

/* Starts one scrub that is due, unless one is running on any member. Blocks. */
int scrubs_start_due(const struct disk_survey *survey, struct error *err);

#endif
