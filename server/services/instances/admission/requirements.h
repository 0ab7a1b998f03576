/* The properties requirements.* of an image, which an instance has as image.requirements.*. They apply when an instance
 * is created or rebuilt from the image, and never later. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_REQUIREMENTS_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_REQUIREMENTS_H

#include "server/services/instances/instance.h"

/* Inside a transaction, before the admission: adds the keys and devices that the image needs to next->own, or refuses
 * the requirement by name. Uses the instance's type and profiles. The member checks the version of cgroups. */
int image_requirements_fulfill(struct sql *sql, struct instance *next, struct arena *arena, struct error *err);
/* The reverse, for publishing: returns the properties requirements.* of a machine with this expanded configuration.
 * A machine with default settings has none, unless its own image had them. Pure. */
struct settings image_requirements_of_machine(const struct settings *config, struct arena *arena);

#endif
