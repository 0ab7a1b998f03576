/* covey.v1.AuthGroups, on the leader. The administrator of a project works on its own part of each group: it sees and
 * replaces only the permissions in its projects. */
#include "private.h"

#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/project.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__AuthGroup auth_group;

struct group_work {
    struct rpc_call *call;
    struct list_window *window;                 /* of a list; may be NULL */
    const char *name;                           /* NULL for all groups */
    const Covey__V1__AuthGroupRequest *request; /* of a write */
    bool creates, replaces;
    bool names_only;
    auth_group **groups;
    size_t count;
};

/* ---- reading ---- */

/* `project` is "" for the server. */
static bool administers(const struct caller *caller, const char *project)
{
    return !caller->restricted || (*project != '\0' && rpc_role_in(caller, project) == RPC_ROLE_PROJECT_ADMIN);
}

static int read_permissions(struct sql *sql, struct rpc_call *call, int64_t id, auth_group *group, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT name, role FROM auth_groups_permissions"
                                      " LEFT JOIN projects ON projects.id = project_id WHERE auth_group_id = ?1"
                                      " ORDER BY 1, 2",
                                      "i", id);
    while (sql_next(rows)) {
        if (rpc_views_server(rpc_caller(call)) || administers(rpc_caller(call), sql_text(rows, 0))) {
            group->permissions = arena_grow(arena, group->permissions, group->n_permissions, sizeof(void *));
            group->permissions[group->n_permissions++] =
                roles__permission(sql_text(rows, 0), (enum rpc_role)sql_int(rows, 1), arena);
        }
    }
    return sql_done(rows, err);
}

static int read_members(struct sql *sql, int64_t id, auth_group *group, struct arena *arena, struct error *err)
{
    static const char *const methods[][2] = {
        {"oidc", "SELECT subject FROM identities_auth_groups JOIN identities i ON i.id = identity_id"
                 " WHERE auth_group_id = ?1 AND subject IS NOT NULL ORDER BY 1"},
        {"tls", "SELECT fingerprint FROM identities_auth_groups JOIN identities i ON i.id = identity_id"
                " JOIN certificates c ON c.id = certificate_id WHERE auth_group_id = ?1 ORDER BY 1"},
    };
    group->identities = arena_alloc(arena, countof(methods) * sizeof(void *));
    for (size_t i = 0; i < countof(methods); i++) {
        Covey__V1__StringList *ids = arena_alloc(arena, sizeof *ids);
        covey__v1__string_list__init(ids);
        if (roles__read_texts(sql_query(sql, methods[i][1], "i", id), &ids->values, &ids->n_values, arena, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (ids->n_values > 0) {
            Covey__V1__AuthGroup__IdentitiesEntry *entry = arena_alloc(arena, sizeof *entry);
            covey__v1__auth_group__identities_entry__init(entry);
            entry->key = (char *)methods[i][0];
            entry->value = ids;
            group->identities[group->n_identities++] = entry;
        }
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT name FROM auth_groups_identity_provider_groups"
                                      " JOIN identity_provider_groups p ON p.id = identity_provider_group_id"
                                      " WHERE auth_group_id = ?1 ORDER BY 1",
                                      "i", id);
    return roles__read_texts(rows, &group->identity_provider_groups, &group->n_identity_provider_groups, arena, err);
}

static int read_group(struct sql *sql, const struct group_work *work, struct sql_stmt *row, auth_group *group,
                      struct error *err)
{
    struct arena *arena = rpc_arena(work->call);
    covey__v1__auth_group__init(group);
    group->name = arena_strdup(arena, sql_text(row, 1));
    group->description = arena_strdup(arena, sql_text(row, 2));
    if (work->names_only) {
        return STATUS_OK;
    }
    if (read_permissions(sql, work->call, sql_int(row, 0), group, err) != STATUS_OK) {
        return (int)err->code;
    }
    group->etag = etag_make(arena, &group->base, "description,permissions");
    const bool with_members = work->request == NULL && rpc_views_server(rpc_caller(work->call));
    return with_members ? read_members(sql, sql_int(row, 0), group, arena, err) : STATUS_OK;
}

static int read_groups(struct sql *sql, void *ud, struct error *err)
{
    struct group_work *work = ud;
    struct arena *arena = rpc_arena(work->call);
    int64_t id = 0;
    if ((work->name != NULL && roles__find(sql, &roles__group_kind, work->name, &id, err) != STATUS_OK)) {
        return (int)err->code;
    }
    struct sql_stmt *rows =
        work->name != NULL
            ? sql_query(sql, "SELECT id, name, description FROM auth_groups WHERE id = ?1", "i", id)
            : sql_query(sql, "SELECT id, name, description FROM auth_groups WHERE name >= ?1 ORDER BY name", "s",
                        list_window_from(work->window, LIST_START));
    work->count = 0;
    while (sql_next(rows) && list_window_take(work->window, LIST_KEY(sql_text(rows, 1)))) {
        work->groups = arena_grow(arena, work->groups, work->count, sizeof(auth_group *));
        auth_group *group = work->groups[work->count++] = arena_alloc(arena, sizeof *group);
        if (read_group(sql, work, rows, group, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int list_groups(struct rpc_call *call, const Covey__V1__ListAuthRequest *request,
                       Covey__V1__ListAuthGroupsResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct group_work work = {.call = call, .window = list_window_of(call), .names_only = request->recursion == 0};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_groups, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListAuthGroupsResponse *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__list_auth_groups_response__init(out);
    if (!work.names_only) {
        out->groups = work.groups;
        out->n_groups = work.count;
    }
    out->urls = arena_alloc(arena, (work.count + 1) * sizeof *out->urls);
    for (; out->n_urls < work.count; out->n_urls++) {
        out->urls[out->n_urls] = roles__url(roles__group_kind.url, work.groups[out->n_urls]->name, arena);
    }
    return STATUS_OK;
}

static int get_group(struct rpc_call *call, const Covey__V1__AuthNameRequest *request, auth_group **response,
                     struct error *err, void *ud)
{
    struct group_work work = {.call = call, .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_groups, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = work.groups[0];
    return STATUS_OK;
}

/* ---- writing ---- */

static int require_administrator(const struct caller *caller, const char *project, struct error *err)
{
    if (*project != '\0') {
        return rpc_require_role(caller, project, RPC_ROLE_PROJECT_ADMIN, err);
    }
    return caller->restricted
               ? error_set(err, STATUS_PERMISSION_DENIED, "not authorized; this needs the role admin of the server")
               : STATUS_OK;
}

static bool contains(Covey__V1__Permission *const *list, size_t count, const struct grant *grant, struct arena *arena)
{
    const Covey__V1__Permission *wanted = roles__permission(grant->project, grant->role, arena);
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i]->url, wanted->url) && str_eq(list[i]->entitlement, wanted->entitlement)) {
            return true;
        }
    }
    return false;
}

static int add_permission(struct sql *sql, int64_t group, const struct grant *grant, struct error *err)
{
    int64_t project = 0;
    if (*grant->project != '\0' && project_id(sql, grant->project, &project, err) != STATUS_OK) {
        return error_prefix(err, "permissions: \"%.255s\"", grant->project);
    }
    return sql_exec(sql, err,
                    "INSERT INTO auth_groups_permissions (auth_group_id, project_id, role)"
                    " SELECT ?1, nullif(?2, 0), ?3 WHERE NOT EXISTS (SELECT 1 FROM auth_groups_permissions"
                    " INDEXED BY auth_groups_permissions_group"
                    " WHERE auth_group_id = ?1 AND project_id IS nullif(?2, 0) AND role = ?3)",
                    "iii", group, project, (int64_t)grant->role);
}

static int remove_own_permissions(struct sql *sql, struct rpc_call *call, int64_t id, const auth_group *before,
                                  struct error *err)
{
    for (size_t i = 0; i < before->n_permissions; i++) {
        struct grant grant;
        if (roles__permission_parse(before->permissions[i], &grant, rpc_arena(call), err) != STATUS_OK) {
            return (int)err->code;
        }
        if (administers(rpc_caller(call), grant.project) &&
            sql_exec(sql, err,
                     "DELETE FROM auth_groups_permissions INDEXED BY auth_groups_permissions_group"
                     " WHERE auth_group_id = ?1 AND project_id IS (SELECT id FROM projects WHERE name = ?2)",
                     "is", id, grant.project) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int write_permissions(struct sql *sql, const struct group_work *work, int64_t id, struct error *err)
{
    const Covey__V1__AuthGroupRequest *request = work->request;
    const auth_group *before = work->groups[0];
    const struct caller *caller = rpc_caller(work->call);
    struct arena *arena = rpc_arena(work->call);
    if (work->replaces && remove_own_permissions(sql, work->call, id, before, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < request->n_permissions && request->n_permissions <= ROLES_LIST_MAX; i++) {
        struct grant grant;
        if (roles__permission_parse(request->permissions[i], &grant, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        /* A viewer of the server sends back the permissions that it was shown but does not administer. */
        if (!administers(caller, grant.project) &&
            contains(before->permissions, before->n_permissions, &grant, arena)) {
            continue;
        }
        if (require_administrator(caller, grant.project, err) != STATUS_OK ||
            add_permission(sql, id, &grant, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM auth_groups_permissions WHERE auth_group_id = ?1", "i",
                    id) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > ROLES_LIST_MAX || request->n_permissions > ROLES_LIST_MAX) {
        return error_invalid(err, "permissions", "permissions: a group may have at most %d", ROLES_LIST_MAX);
    }
    return STATUS_OK;
}

/* Refuses a replacement that omits a permission which the caller sees but cannot remove. */
static int check_removals(const struct group_work *work, struct error *err)
{
    const auth_group *before = work->groups[0];
    const struct caller *caller = rpc_caller(work->call);
    struct arena *arena = rpc_arena(work->call);
    for (size_t i = 0; work->replaces && i < before->n_permissions; i++) {
        struct grant grant;
        if (roles__permission_parse(before->permissions[i], &grant, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!administers(caller, grant.project) &&
            !contains(work->request->permissions, work->request->n_permissions, &grant, arena)) {
            return require_administrator(caller, grant.project, err);
        }
    }
    return STATUS_OK;
}

static int write_description(struct sql *sql, const struct group_work *work, int64_t id, struct error *err)
{
    const char *description = work->request->description;
    if (str_eq(description, work->groups[0]->description) || (*description == '\0' && !work->replaces)) {
        return STATUS_OK;
    }
    if (require_administrator(rpc_caller(work->call), "", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strlen(description) > ROLES_DESCRIPTION_BYTES_MAX) {
        return error_invalid(err, "description", "description: may have at most %d bytes", ROLES_DESCRIPTION_BYTES_MAX);
    }
    return sql_exec(sql, err, "UPDATE auth_groups SET description = ?2 WHERE id = ?1", "is", id, description);
}

static int write_group(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct group_work *work = ud;
    int64_t id = 0;
    if ((work->creates ? roles__insert : roles__find)(sql, &roles__group_kind, work->name, &id, err) != STATUS_OK ||
        read_groups(sql, work, err) != STATUS_OK ||
        etag_check(work->request->if_match, work->groups[0]->etag, err) != STATUS_OK ||
        check_removals(work, err) != STATUS_OK || write_description(sql, work, id, err) != STATUS_OK ||
        write_permissions(sql, work, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    roles__emit(work->call, &roles__group_kind, work->creates ? "created" : "updated", work->name, NULL);
    return STATUS_OK;
}

static int create_group(struct rpc_call *call, const Covey__V1__AuthGroupRequest *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    const struct group_work work = {.call = call, .name = request->name, .request = request, .creates = true};
    return roles__change(call, write_group, &work, sizeof work, err);
}

static int update_group(struct rpc_call *call, const Covey__V1__AuthGroupRequest *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    const struct group_work work = {.call = call, .name = request->name, .request = request, .replaces = true};
    return roles__change(call, write_group, &work, sizeof work, err);
}

static int extend_group(struct rpc_call *call, const Covey__V1__AuthGroupRequest *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    const struct group_work work = {.call = call, .name = request->name, .request = request};
    return roles__change(call, write_group, &work, sizeof work, err);
}

static int rename_group(struct rpc_call *call, const Covey__V1__RenameAuthRequest *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    return roles__rename(call, &roles__group_kind, request, err);
}

static int delete_group(struct rpc_call *call, const Covey__V1__AuthNameRequest *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    return roles__delete(call, &roles__group_kind, request->name, err);
}

void roles__bind_groups(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_AuthGroups, ListAuthGroups, list_groups),
        RPC_METHOD(Api_AuthGroups, GetAuthGroup, get_group),
        RPC_METHOD(Api_AuthGroups, CreateAuthGroup, create_group),
        RPC_METHOD(Api_AuthGroups, UpdateAuthGroup, update_group),
        RPC_METHOD(Api_AuthGroups, ExtendAuthGroup, extend_group),
        RPC_METHOD(Api_AuthGroups, RenameAuthGroup, rename_group),
        RPC_METHOD(Api_AuthGroups, DeleteAuthGroup, delete_group),
        RPC_METHOD(Api_AuthGroups, ListPermissions, roles__list_permissions),
        RPC_METHOD(Api_AuthGroups, GetProjectAccess, roles__get_project_access),
        RPC_METHOD(Api_AuthGroups, GetInstanceAccess, roles__get_instance_access),
    };
    rpc_bind("covey.v1.AuthGroups", bindings, countof(bindings), NULL);
}
