/* Project lookups that all services need: names, and which project holds a project's images, profiles and networks.
 * Access is checked elsewhere: by the dispatcher (covey.v1.Scope), and for the rows of a list by rpc_sees(). */
#ifndef COVEY_SERVER_BASE_PROJECT_H
#define COVEY_SERVER_BASE_PROJECT_H

#include "daemon.h"

extern const char default_project[]; /* "default" */

/* Returns the default project if the request names none. */
const char *project_or_default(const char *project);
/* Finds a project's ID; "" means the default project. Fails with STATUS_NOT_FOUND, `Project not found`. */
int project_id(struct sql *sql, const char *project, int64_t *id, struct error *err);
/* Finds the ID of the project that holds a project's images, profiles and so on: its own, or the default project's if
 * the feature (such as "features.images") is disabled. */
int project_using(struct sql *sql, const char *project, const char *feature, int64_t *id, struct error *err);
/* The same for a project that is given by its ID. */
int64_t project_of_feature(struct sql *sql, int64_t project, const char *feature);
/* Returns the project's value of a key that overrides a server key, or else the server's value. It reads the database,
 * so it must not be called inside a transaction. */
int project_setting(const char *project, const char *key, char *out, size_t size, struct error *err);
/* Returns the project's own value, or NULL. Runs inside a transaction. */
char *project_own_setting(struct sql *sql, int64_t project, const char *key, struct arena *arena);
/* Calls `each`, in order of names, for every project that the caller may see and that has `feature` enabled. Stops at
 * the first error. */
int project_each(struct sql *sql, const struct caller *caller, const char *feature,
                 int (*each)(struct sql *sql, void *ud, int64_t project, const char *name, struct error *err), void *ud,
                 struct error *err);
/* Returns the path, followed by ?project= unless the project is the default one. */
char *project_url(struct arena *arena, const char *path, const char *project);

#endif
