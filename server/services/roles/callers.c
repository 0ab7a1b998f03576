/* Finds a caller's groups and permissions in the view. This runs for every call on every member, so it never blocks,
 * and its cost depends only on the caller's own groups. */
#include "private.h"

#include "proto/rpc/account.h"
#include "server/core/base/view.h"
#include "server/core/base/view_roles.h"

#include <stdlib.h>
#include <string.h>

struct name_set { /* borrows from the view; may repeat names */
    char **names;
    size_t count;
};

static void add_groups(struct name_set *set, const view_principal *principal, struct arena *arena)
{
    for (size_t i = 0; principal != NULL && i < principal->n_groups; i++) {
        set->names = arena_grow(arena, set->names, set->count, sizeof *set->names);
        set->names[set->count++] = principal->groups[i];
    }
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* The identity's own groups and those of its provider groups, sorted and unique. */
static struct name_set effective_groups(const struct view *view, const struct caller *caller,
                                        const view_principal *identity, struct arena *arena)
{
    struct name_set set = {0};
    add_groups(&set, identity, arena);
    for (size_t i = 0; caller->account != NULL && caller->account->groups[i] != NULL; i++) {
        add_groups(&set, view_principal_find(view, PRINCIPAL_PROVIDER_GROUP, caller->account->groups[i]), arena);
    }
    if (set.count > 1) {
        qsort(set.names, set.count, sizeof *set.names, compare_names);
        size_t kept = 1;
        for (size_t i = 1; i < set.count; i++) {
            if (strcmp(set.names[i], set.names[kept - 1]) != 0) {
                set.names[kept++] = set.names[i];
            }
        }
        set.count = kept;
    }
    return set;
}

static void add_grants(struct permissions *all, const view_principal *group, struct arena *arena)
{
    for (size_t i = 0; group != NULL && i < group->n_grants; i++) {
        const enum rpc_role role = (enum rpc_role)group->grants[i]->role;
        const char *project = group->grants[i]->project;
        if (*project == '\0' && (role == RPC_ROLE_SERVER_VIEWER || role == RPC_ROLE_SERVER_ADMIN)) {
            all->server = role > all->server ? role : all->server;
        } else if (*project != '\0' && role >= RPC_ROLE_VIEWER && role <= RPC_ROLE_PROJECT_ADMIN) {
            all->grants = arena_grow(arena, all->grants, all->grant_count, sizeof *all->grants);
            all->grants[all->grant_count++] = (struct grant){arena_strdup(arena, project), role};
        }
    }
}

struct permissions *roles__permissions_of(const struct caller *caller)
{
    struct arena *arena = caller->arena;
    const struct view *view = view_get();
    const view_principal *identity = view_principal_of(view, caller, arena);
    struct permissions *all = NULL;
    if (identity != NULL || caller->account != NULL) {
        all = arena_alloc(arena, sizeof *all);
        *all = (struct permissions){.blocked = identity != NULL && identity->blocked, .server = RPC_ROLE_NONE};
        const struct name_set groups = effective_groups(view, caller, identity, arena);
        for (size_t i = 0; i < groups.count; i++) {
            add_grants(all, view_principal_find(view, PRINCIPAL_GROUP, groups.names[i]), arena);
        }
    }
    if (caller->account != NULL &&
        (identity == NULL || roles__needs_label(identity->label, identity->labelled_at, caller->account))) {
        roles__record_later(caller->account);
    }
    view_unref(view);
    return all;
}

/* ---- GetCurrentIdentity ---- */

static char **copy_names(char *const *names, size_t count, struct arena *arena)
{
    char **copy = arena_alloc(arena, (count + 1) * sizeof *copy);
    for (size_t i = 0; i < count; i++) {
        copy[i] = arena_strdup(arena, names[i]);
    }
    return copy;
}

static void add_permission(Covey__V1__CurrentIdentity *out, const char *project, enum rpc_role role,
                           struct arena *arena)
{
    out->effective_permissions =
        arena_grow(arena, out->effective_permissions, out->n_effective_permissions, sizeof(void *));
    out->effective_permissions[out->n_effective_permissions++] = roles__permission(project, role, arena);
}

static void describe_permissions(const struct caller *caller, Covey__V1__CurrentIdentity *out, struct arena *arena)
{
    if (rpc_views_server(caller)) {
        add_permission(out, "", caller->restricted ? RPC_ROLE_SERVER_VIEWER : RPC_ROLE_SERVER_ADMIN, arena);
    }
    for (char **project = caller->projects; project != NULL && *project != NULL; project++) {
        add_permission(out, *project, rpc_role_in(caller, *project), arena);
    }
}

static void describe_certificate(const struct view *view, const struct caller *caller, Covey__V1__CurrentIdentity *out,
                                 struct arena *arena)
{
    bool is_certificate = !str_eq(caller->protocol, "unix") && !str_eq(caller->protocol, VIEW_LOGIN_PROTOCOL);
    out->id = out->name = arena_strdup(arena, caller->username);
    for (size_t i = 0; i < view->message->n_certificates; i++) {
        const Covey__Internal__V1__ViewCertificate *certificate = view->message->certificates[i];
        if (str_eq(certificate->fingerprint, caller->username)) {
            is_certificate = true;
            out->name = arena_strdup(arena, certificate->name);
            out->fine_grained = certificate->restricted;
        }
    }
    out->authentication_method = (char *)(is_certificate ? "tls" : "unix");
    out->type = (char *)(is_certificate ? roles__identity_type(false, out->fine_grained) : "Local administrator");
}

static void describe_user(const struct account *account, Covey__V1__CurrentIdentity *out)
{
    out->authentication_method = (char *)ACCOUNT_PROTOCOL;
    out->type = (char *)roles__identity_type(true, true);
    out->id = (char *)account->subject;
    out->name = (char *)account->label;
    out->fine_grained = true;
    out->identity_provider_groups = (char **)account->groups;
    while (account->groups[out->n_identity_provider_groups] != NULL) {
        out->n_identity_provider_groups++;
    }
}

int roles__get_current_identity(struct rpc_call *call, const Covey__V1__Empty *request,
                                Covey__V1__CurrentIdentity **response, struct error *err, void *ud)
{
    const struct caller *caller = rpc_caller(call);
    struct arena *arena = rpc_arena(call);
    Covey__V1__CurrentIdentity *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__current_identity__init(out);
    const struct view *view = view_get();
    if (caller->account != NULL) {
        describe_user(caller->account, out);
    } else {
        describe_certificate(view, caller, out, arena);
    }
    const view_principal *identity = view_principal_of(view, caller, arena);
    const struct name_set groups = effective_groups(view, caller, identity, arena);
    out->n_effective_groups = groups.count;
    out->effective_groups = copy_names(groups.names, groups.count, arena);
    if (identity != NULL) {
        out->n_groups = identity->n_groups;
        out->groups = copy_names(identity->groups, identity->n_groups, arena);
    }
    view_unref(view);
    describe_permissions(caller, out, arena);
    return STATUS_OK;
}
