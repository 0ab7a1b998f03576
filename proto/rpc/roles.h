/* Roles: what a trusted caller may do (covey.v1.Role).
 *
 * After a caller is authenticated, the dispatcher asks the daemon for its permissions and compares them with the
 * method's role. It then narrows `caller.projects` to the projects in which the caller has that role, so handlers use
 * rpc_sees() and `caller.restricted` without knowing about roles. Only the server's administrators are unrestricted.
 * Thread: any; nothing blocks. */
#ifndef COVEY_RPC_ROLES_H
#define COVEY_RPC_ROLES_H

#include "rpc.h"

struct grant {
    const char *project;
    enum rpc_role role; /* viewer, operator or project admin */
};

/* Of an OIDC user, or of a certificate that is in a group or blocked. Other callers have none: a restricted certificate
 * is an operator of its projects, and everyone else who is trusted administers the server. */
struct permissions {
    bool blocked;
    enum rpc_role server; /* RPC_ROLE_NONE, or one of the server's roles */
    struct grant *grants; /* sorted by project, with the highest role in each */
    size_t grant_count;
    enum rpc_role narrowed_to; /* the role that `caller.projects` and rpc_sees() stand for */
};

/* Returns the permissions that groups give a client, in caller->arena, or NULL. `grants` was made by arena_grow(), and
 * may be unsorted and repeat projects. Must not block. */
typedef struct permissions *(*permissions_source)(const struct caller *caller);
void roles_set_source(permissions_source source); /* before the servers start */

/* Sets the permissions of a caller that has just been classified, and narrows it to `role`. */
void roles_apply(struct caller *caller, enum rpc_role role);

/* The caller's highest role in a project: none, viewer, operator or project admin. */
enum rpc_role rpc_role_in(const struct caller *caller, const char *project);
/* Fails with PERMISSION_DENIED, naming the role, unless the caller has at least `role` in the project. */
int rpc_require_role(const struct caller *caller, const char *project, enum rpc_role role, struct error *err);
/* Whether the caller is at least a viewer of the server, and may read what belongs to no project. */
bool rpc_views_server(const struct caller *caller);
/* "viewer", "operator" or "admin"; "" for no role. */
const char *role_entitlement(enum rpc_role role);

#endif
