/* See roles.h. Members do not forward permissions. They forward the identity and the role to which they have narrowed
 * it, and the receiver finds the permissions again. */
#include "roles.h"

#include "account.h"
#include "open_calls.h"
#include "rpc_private.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ROLE_KEY "covey-caller-role" /* present if the sender found permissions for the caller */

static permissions_source the_source;

void roles_set_source(permissions_source source)
{
    the_source = source;
}

const char *role_entitlement(enum rpc_role role)
{
    switch (role) {
    case RPC_ROLE_NONE:
        return "";
    case RPC_ROLE_VIEWER:
    case RPC_ROLE_SERVER_VIEWER:
        return "viewer";
    case RPC_ROLE_OPERATOR:
        return "operator";
    default:
        return "admin";
    }
}

/* ---- finding a caller's permissions ---- */

static int compare_project(const void *project, const void *grant)
{
    return strcmp(project, ((const struct grant *)grant)->project);
}

/* By project, and the highest role first. */
static int compare_grants(const void *a, const void *b)
{
    const struct grant *one = a, *other = b;
    const int order = strcmp(one->project, other->project);
    return order != 0 ? order : (int)other->role - (int)one->role;
}

/* Adds the projects of a restricted certificate, and keeps the highest role in each project. */
static void merge_grants(struct permissions *all, const struct caller *caller)
{
    for (char **project = caller->projects; project != NULL && *project != NULL; project++) {
        all->grants = arena_grow(caller->arena, all->grants, all->grant_count, sizeof *all->grants);
        all->grants[all->grant_count++] = (struct grant){*project, RPC_ROLE_OPERATOR};
    }
    if (all->grant_count < 2) {
        return;
    }
    qsort(all->grants, all->grant_count, sizeof *all->grants, compare_grants);
    size_t kept = 1;
    for (size_t i = 1; i < all->grant_count; i++) {
        if (strcmp(all->grants[i].project, all->grants[kept - 1].project) != 0) {
            all->grants[kept++] = all->grants[i];
        }
    }
    all->grant_count = kept;
}

void roles_apply(struct caller *caller, enum rpc_role role)
{
    struct permissions *all = caller->class == CALLER_CLIENT && the_source != NULL ? the_source(caller) : NULL;
    caller->permissions = all;
    if (all == NULL) {
        return;
    }
    if (all->blocked) {
        *all = (struct permissions){.blocked = true, .server = RPC_ROLE_NONE};
    } else if (!caller->restricted) {
        all->server = RPC_ROLE_SERVER_ADMIN;
    } else {
        merge_grants(all, caller);
    }
    all->narrowed_to = role == RPC_ROLE_OPERATOR || role == RPC_ROLE_PROJECT_ADMIN ? role : RPC_ROLE_VIEWER;
    caller->restricted = all->server != RPC_ROLE_SERVER_ADMIN;
    char **next = caller->projects = arena_alloc(caller->arena, (all->grant_count + 1) * sizeof *caller->projects);
    for (size_t i = 0; i < all->grant_count; i++) {
        if (all->grants[i].role >= all->narrowed_to) {
            *next++ = (char *)all->grants[i].project;
        }
    }
}

/* ---- questions ---- */

bool rpc_views_server(const struct caller *caller)
{
    return caller->class != CALLER_NONE &&
           (!caller->restricted || (caller->permissions != NULL && caller->permissions->server != RPC_ROLE_NONE));
}

static bool is_listed(char *const *projects, const char *project)
{
    for (; projects != NULL && *projects != NULL; projects++) {
        if (strcmp(*projects, project) == 0) {
            return true;
        }
    }
    return false;
}

enum rpc_role rpc_role_in(const struct caller *caller, const char *project)
{
    const struct permissions *all = caller->permissions;
    if (!caller->restricted) {
        return caller->class != CALLER_NONE ? RPC_ROLE_PROJECT_ADMIN : RPC_ROLE_NONE;
    }
    if (all == NULL) {
        return is_listed(caller->projects, project) ? RPC_ROLE_OPERATOR : RPC_ROLE_NONE;
    }
    const struct grant *grant =
        all->grant_count > 0 ? bsearch(project, all->grants, all->grant_count, sizeof *grant, compare_project) : NULL;
    if (grant != NULL) {
        return grant->role;
    }
    return all->server == RPC_ROLE_SERVER_VIEWER ? RPC_ROLE_VIEWER : RPC_ROLE_NONE;
}

bool rpc_sees(const struct caller *caller, const char *project)
{
    return caller == NULL || rpc_role_in(caller, project) >=
                                 (caller->permissions != NULL ? caller->permissions->narrowed_to : RPC_ROLE_VIEWER);
}

/* The highest role in any project. A restricted certificate counts as an operator even without a project. */
static enum rpc_role highest_role(const struct caller *caller)
{
    const struct permissions *all = caller->permissions;
    enum rpc_role highest = rpc_views_server(caller) ? RPC_ROLE_VIEWER : RPC_ROLE_NONE;
    if (caller->account == NULL) {
        highest = RPC_ROLE_OPERATOR;
    }
    for (size_t i = 0; all != NULL && i < all->grant_count; i++) {
        highest = all->grants[i].role > highest ? all->grants[i].role : highest;
    }
    return highest;
}

/* ---- refusals ---- */

/* Clients match the text before the semicolon. */
static int refuse(const struct caller *caller, enum rpc_role role, const char *where, struct error *err)
{
    error_set(err, STATUS_PERMISSION_DENIED, "not authorized; this needs the role %s %s", role_entitlement(role),
              where);
    if (caller->account != NULL && highest_role(caller) == RPC_ROLE_NONE) {
        const size_t len = strlen(err->text);
        snprintf(err->text + len, sizeof err->text - len, ", and %.200s is in no group that has a permission",
                 caller_name(caller));
    }
    return STATUS_PERMISSION_DENIED;
}

int rpc_require_role(const struct caller *caller, const char *project, enum rpc_role role, struct error *err)
{
    if (rpc_role_in(caller, project) >= role) {
        return STATUS_OK;
    }
    char where[256];
    snprintf(where, sizeof where, "in project \"%.200s\"", project);
    return refuse(caller, role, where, err);
}

/* ---- the dispatcher's checks ---- */

/* The server's viewer reads everything that a project's administrator reads about groups. */
static bool is_open_to_server_viewer(const struct method *method)
{
    return method->role == RPC_ROLE_SERVER_VIEWER || (method->role == RPC_ROLE_PROJECT_ADMIN && !method->write);
}

int roles__check_project(const struct method *method, const struct caller *caller, const char *project,
                         struct error *err)
{
    if (rpc_sees(caller, project) || (is_open_to_server_viewer(method) && rpc_views_server(caller))) {
        return STATUS_OK;
    }
    enum rpc_role role = method->role;
    if (method->access == RPC_ACCESS_MEMBER) { /* a step of a call that has a role of its own */
        role = caller->permissions != NULL ? caller->permissions->narrowed_to : RPC_ROLE_OPERATOR;
    }
    return rpc_require_role(caller, project, role > RPC_ROLE_VIEWER ? role : RPC_ROLE_VIEWER, err);
}

/* A browser sends its cookie with every request, and must still be able to log out or to log in as another user. */
static bool is_login_step(const struct method *method)
{
    return method->access == RPC_ACCESS_ANYONE &&
           (str_eq(method->service, "covey.v1.Logins") || str_eq(method->service, "covey.v1.Oidc"));
}

static int check_role(const struct method *method, const struct caller *caller, struct error *err)
{
    if (caller->permissions != NULL && caller->permissions->blocked && !is_login_step(method)) {
        return error_set(err, STATUS_PERMISSION_DENIED, "not authorized; an administrator has blocked %.200s",
                         caller_name(caller));
    }
    if (!caller->restricted || rpc__is_grpc_service(method) ||
        (is_open_to_server_viewer(method) && rpc_views_server(caller))) {
        return STATUS_OK;
    }
    if (method->role == RPC_ROLE_UNDECLARED || method->role >= RPC_ROLE_SERVER_VIEWER ||
        method->access == RPC_ACCESS_ADMIN) {
        return refuse(caller, method->role == RPC_ROLE_SERVER_VIEWER ? method->role : RPC_ROLE_SERVER_ADMIN,
                      "of the server", err);
    }
    /* What an untrusted caller may try, a trusted one may try too. */
    if (method->access == RPC_ACCESS_ANYONE || highest_role(caller) >= method->role) {
        return STATUS_OK;
    }
    return refuse(caller, method->role, method->scope == RPC_SCOPE_PROJECT ? "in the project" : "in a project", err);
}

int roles__check(const struct rpc_call *call, const struct caller *caller, struct error *err)
{
    const struct method *method = call->method;
    enum rpc_access access = method->access;
    if (rpc__is_grpc_service(method)) { /* anyone may ask about health, but not watch it or use reflection */
        access = method->server_streaming ? RPC_ACCESS_AUTHENTICATED : RPC_ACCESS_ANYONE;
    }
    bool admitted = false;
    if (access == RPC_ACCESS_MEMBER) {
        /* The peer counts. A member or this daemon may act for a client, and then names its class; the gateway, which
         * names only a protocol, may not. */
        admitted =
            call->peer_member || (call->from_unix && (!call->claimed || md_has(&call->metadata, "covey-caller-class")));
    } else if (access != RPC_ACCESS_CLOSED && caller->class != CALLER_NONE) {
        return check_role(method, caller, err);
    }
    if (admitted || access == RPC_ACCESS_ANYONE) {
        return STATUS_OK;
    }
    return error_because(err, caller->class == CALLER_NONE ? CAUSE_STRANGER : CAUSE_NONE, STATUS_PERMISSION_DENIED,
                         "not authorized");
}

int roles__authorize(struct rpc_call *call, struct error *err)
{
    enum rpc_role role = call->method->role;
    char text[8];
    int64_t narrowed_to = 0;
    if (call->claimed && md_get(&call->metadata, ROLE_KEY, text, sizeof text)) {
        if (parse_i64(text, RPC_ROLE_VIEWER, RPC_ROLE_PROJECT_ADMIN, &narrowed_to) != 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "invalid " ROLE_KEY);
        }
        call->caller = rpc_caller_now(&call->caller, &call->arena); /* the sender's projects do not tell the roles */
        role = call->method->access == RPC_ACCESS_MEMBER ? (enum rpc_role)narrowed_to : role;
    } else if (call->method->access == RPC_ACCESS_MEMBER) {
        return roles__check(call, &call->caller, err);
    }
    call->caller.arena = &call->arena;
    roles_apply(&call->caller, role);
    return roles__check(call, &call->caller, err);
}

void roles__to_md(const struct caller *caller, struct md_list *list)
{
    if (caller->permissions != NULL) {
        char text[16];
        snprintf(text, sizeof text, "%d", (int)caller->permissions->narrowed_to);
        covey_assert(md_add(list, ROLE_KEY, text));
    }
}
