/* The rules that depend on an instance's type. A profile has no type, and passes only the general rules (key_rules.h,
 * device_rules.h), which these functions presuppose. Pure. */
#ifndef COVEY_SERVER_MODEL_TYPE_RULES_H
#define COVEY_SERVER_MODEL_TYPE_RULES_H

#include "instance_type.h"
#include "server/model/device_rules.h"

enum { MACHINE_MEMORY_MIB_MIN = 64 }; /* the firmware alone needs about that much */

/* Refuses a key of containers as a machine's own key. Containers accept and ignore the keys of machines, as released
 * versions did. */
int instance_key_check_type(const char *name, enum instance_type type, struct error *err);

/* Checks the expanded values of a machine that contradict each other or cannot work. Each may be NULL. */
int machine_check_memory(const char *limit, struct error *err);
int machine_check_cpus(const char *limit, struct error *err);
int machine_check_raw(const char *arguments, const char *sections, struct error *err);
int machine_check_firmware(const char *csm, const char *secureboot, struct error *err);

/* Whether a machine sees this file of the host as a CD. */
bool machine_source_is_cd(const char *path);
/* Whether instances of this type can have such a device at all. They ignore others in their profiles. */
bool device_type_applies(const char *device_type, enum instance_type type);
int device_check_type(const struct device *device, enum instance_type type, struct error *err);

#endif
