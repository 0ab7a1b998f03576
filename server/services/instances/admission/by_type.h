/* The part of the admission that depends on the instance's type (server/model/instances/type_rules.h). */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_BY_TYPE_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_BY_TYPE_H

#include "server/services/instances/instance.h"

/* Checks the values of `next` that differ from those in `accepted`, which is expanded. */
int admission_check_type(const struct instance *next, const struct spec *accepted, struct arena *arena,
                         struct error *err);

#endif
