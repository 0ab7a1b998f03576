/* Turns one member's reports into conditions: one for each disk, however many layers and pools have noticed its fault,
 * and one for each pool that has lost data. Runs on the leader, inside a read. */
#ifndef COVEY_SERVER_HEALTH_DISK_FAULTS_H
#define COVEY_SERVER_HEALTH_DISK_FAULTS_H

#include "disk_survey.h"
#include "health.h"

int disk_faults_find(struct sql *sql, const struct member_disks *member, struct findings *findings, struct error *err);

#endif
