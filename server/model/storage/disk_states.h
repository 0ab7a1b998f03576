/* The states in covey.v1.StorageHealth. Pure. */
#ifndef COVEY_SERVER_MODEL_STORAGE_DISK_STATES_H
#define COVEY_SERVER_MODEL_STORAGE_DISK_STATES_H

#include "proto/core/core.h"

#define SCRUB_SCHEDULE_KEY "btrfs.scrub.schedule"

/* From the best to the worst. Those from DEVICE_REBUILDING on are faults. */
enum device_state { DEVICE_OK, DEVICE_UNCHECKED, DEVICE_REBUILDING, DEVICE_FAULTY, DEVICE_FAILED, DEVICE_MISSING };

const char *device_state_name(enum device_state state);
/* A name of a later version counts as DEVICE_FAULTY. */
enum device_state device_state_of_name(const char *name);

#endif
