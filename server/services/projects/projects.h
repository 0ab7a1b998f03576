/* Shared by the files of this directory. Handlers and SQL functions run on the leader. */
#ifndef COVEY_SERVER_PROJECTS_H
#define COVEY_SERVER_PROJECTS_H

#include "covey/v1/project.rpc.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

struct projects_read {
    struct arena *arena;
    const struct caller *caller; /* limits the list to its projects; may be NULL */
    const char *only;            /* a name; NULL means all */
    Covey__V1__Project **list;
    size_t count;
    struct list_window *window; /* of a list; may be NULL */
};
/* A db_read_fn, also called inside write transactions. */
int projects__read(struct sql *sql, void *ud, struct error *err);

/* Validates the names and values of keys. */
int projects__check_config(const struct settings *config, struct error *err);
/* Refuses new values that released versions accepted although they cannot work. The configuration must have passed
 * projects__check_config(). */
int projects__check_new(const struct settings *before, const struct settings *after, struct error *err);
/* Refuses a new limits.disk.pool.* for a pool that does not exist, which would limit nothing (limits.c). */
int projects__check_pools(struct sql *sql, const struct settings *before, const struct settings *after,
                          struct error *err);
/* Refuses a changed limit that is below the current usage (limits.c). */
int projects__check_limits(struct sql *sql, int64_t id, const char *name, const struct settings *before,
                           const struct settings *after, struct error *err);
/* Whether a feature such as "features.images" is enabled. An unset key has its default. */
bool projects__feature(const struct settings *config, const char *key, bool is_default);

/* The two steps of a creation (write.c). The first validates, and adds the features that every project stores. The
 * second runs inside a transaction, after assignment_probe(). */
int projects__complete_new(const char *name, struct settings *config, struct arena *arena, struct error *err);
int projects__add(struct sql *sql, const char *name, const char *description, const struct settings *config,
                  int64_t *id, struct arena *arena, struct error *err);
void projects__emit(struct rpc_call *call, const char *action, const char *name);

Api_Projects_SetUpProject projects__set_up;   /* setup.c */
Api_Projects_GetProjectState projects__state; /* state.c */
Api_Projects_CreateProject projects__create;
Api_Projects_UpdateProject projects__update;
Api_Projects_RenameProject projects__rename;
Api_Projects_DeleteProject projects__delete;
/* Stops and deletes everything in the project except its default profile (purge.c). Blocks. */
int projects__purge(const char *project, struct arena *arena, struct error *err);
void projects__register(void); /* operation kinds */

#endif
