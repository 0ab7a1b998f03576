/* Creates a project within another service's transaction. */
#ifndef COVEY_SERVER_PROJECTS_INSERT_H
#define COVEY_SERVER_PROJECTS_INSERT_H

#include "server/core/base/settings.h"

/* The name and the configuration must be valid. Emits no event. */
int project_insert(struct sql *sql, const char *name, const char *description, const struct settings *config,
                   int64_t *id, struct error *err);

#endif
