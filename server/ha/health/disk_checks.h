/* When the leader has the members' disks examined: every minute, which also starts the scrubs, and on request. */
#ifndef COVEY_SERVER_HEALTH_DISK_CHECKS_H
#define COVEY_SERVER_HEALTH_DISK_CHECKS_H

#include "proto/core/core.h"

void disk_checks_register(void); /* at startup */
/* Starts a check that also reads the SMART data again, and that replaces the conditions itself. Never blocks. */
void disk_checks_request(void);
/* Waits for it until `deadline_ms` by time_mono_ms(). After that, the last conditions stand. */
void disk_checks_await(int64_t deadline_ms);

#endif
