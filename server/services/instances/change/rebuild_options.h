/* What a rebuild may do besides replacing the root: download its image, and protect an application's data. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CHANGE_REBUILD_OPTIONS_H
#define COVEY_SERVER_SERVICES_INSTANCES_CHANGE_REBUILD_OPTIONS_H

#include "server/services/instances/instance.h"

/* Returns the request as a text for the operation's stored list, or NULL if the list's other strings say everything. */
char *rebuild_options_write(const Covey__V1__RebuildInstanceRequest *request, struct arena *arena);
/* Accepts NULL. Returns NULL with an error. */
const Covey__V1__RebuildInstanceRequest *rebuild_options_read(const char *text, struct arena *arena, struct error *err);
bool rebuild_is_remote(const Covey__V1__InstanceSource *source);

/* The next two run in the operation, and block. */

/* If the source is on another server, brings its newest image to the project and sets *fingerprint. */
int rebuild_download(struct op *op, const struct instance *instance, const Covey__V1__InstanceSource *source,
                     const char **fingerprint, struct error *err);
/* Refuses an application that has data under a VOLUME path of its image, on its root disk. */
int rebuild_check_data(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                       struct error *err);

#endif
