/* The part of the admission that depends on the instance's type (server/model/instances/type_rules.h). */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_BY_TYPE_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_BY_TYPE_H

#include "server/services/instances/instance.h"

/* Checks the values of `next` that differ from those in `accepted`, which is expanded. `original` has the expanded
 * settings from which a new instance is copied or restored, or is NULL. */
int admission_check_type(const struct instance *next, const struct spec *accepted, const struct spec *original,
                         struct arena *arena, struct error *err);
/* For the own devices of an instance that is known not to be an application. */
int admission_refuse_application_options(const struct device_set *own, struct error *err);

#endif
