/* Reports an lxcfs that is installed but not running. A host without the package has chosen to do without it. */
#ifndef COVEY_SERVER_HA_HEALTH_LXCFS_CHECK_H
#define COVEY_SERVER_HA_HEALTH_LXCFS_CHECK_H

#include "health.h"

void check_lxcfs(struct findings *findings);

#endif
