/* What the files of this folder share. Handlers and SQL functions run on the leader. */
#ifndef COVEY_SERVER_PROJECTS_H
#define COVEY_SERVER_PROJECTS_H

#include "covey/v1/project.pb-c.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

struct projects_read {
    struct arena *arena;
    const struct caller *caller; /* sees only its projects; NULL = all */
    const char *only;            /* name, NULL = all */
    Covey__V1__Project **list;
    size_t count;
};
/* A db_read_fn, also called inside write transactions. */
int projects__read(struct sql *sql, void *ud, struct error *err);

/* Names and values by spec/api.md 12; keys that are known and have no effect yet are refused by name. */
int projects__check_config(const struct settings *config, struct error *err);
/* What older versions took though it cannot work: refused where it is not stored already. Supposes projects__check_config. */
int projects__check_new(const struct settings *before, const struct settings *after, struct error *err);
/* Limits that change are not below what the project uses (limits.c). */
int projects__check_limits(struct sql *sql, int64_t id, const char *name, const struct settings *before,
                           const struct settings *after, struct error *err);
/* Whether the project has its own set of images, profiles, …; what is not set counts as in a new project. */
bool projects__feature(const struct settings *config, const char *key, bool is_default);

int projects__state(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                    struct error *err, void *ud); /* state.c */
int projects__create(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                     struct error *err, void *ud);
int projects__update(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                     struct error *err, void *ud);
int projects__rename(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                     struct error *err, void *ud);
int projects__delete(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                     struct error *err, void *ud);
/* Stops and deletes everything in the project but its default profile (purge.c). Blocks. */
int projects__purge(const char *project, struct arena *arena, struct error *err);
void projects__register(void); /* operation kinds */

#endif
