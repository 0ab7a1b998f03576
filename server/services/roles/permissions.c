/* Permissions as the API writes them, and the lists of who has which. */
#include "private.h"

#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/core/base/list_window.h"
#include "server/core/base/project.h"

#include <stdlib.h>
#include <string.h>

#define SERVER_URL "/1.0"
#define PROJECTS_URL "/1.0/projects"

static const enum rpc_role server_roles[] = {RPC_ROLE_SERVER_VIEWER, RPC_ROLE_SERVER_ADMIN, RPC_ROLE_NONE};
static const enum rpc_role project_roles[] = {RPC_ROLE_VIEWER, RPC_ROLE_OPERATOR, RPC_ROLE_PROJECT_ADMIN,
                                              RPC_ROLE_NONE};

/* The list ends with RPC_ROLE_NONE. */
static const enum rpc_role *roles_of(const char *project)
{
    return *project != '\0' ? project_roles : server_roles;
}

static char *url_of(const char *project, struct arena *arena)
{
    return *project != '\0' ? roles__url(PROJECTS_URL, project, arena) : (char *)SERVER_URL;
}

Covey__V1__Permission *roles__permission(const char *project, enum rpc_role role, struct arena *arena)
{
    Covey__V1__Permission *out = arena_alloc(arena, sizeof *out);
    covey__v1__permission__init(out);
    out->entity_type = (char *)(*project != '\0' ? "project" : "server");
    out->url = url_of(project, arena);
    out->entitlement = (char *)role_entitlement(role);
    return out;
}

static int check_entity_type(const char *type, struct error *err)
{
    if (str_eq(type, "project") || str_eq(type, "server")) {
        return STATUS_OK;
    }
    return error_invalid_choice(err, "permissions", "project server", "Entity type \"%.64s\" is not supported", type);
}

static int parse_url(const Covey__V1__Permission *permission, const char **project, struct arena *arena,
                     struct error *err)
{
    *project = "";
    if (str_eq(permission->entity_type, "server")) {
        return str_eq(permission->url, SERVER_URL)
                   ? STATUS_OK
                   : error_invalid(err, "permissions", "url: must be " SERVER_URL " for the server");
    }
    const char *name = str_prefix(permission->url, PROJECTS_URL "/") ? permission->url + sizeof PROJECTS_URL : "";
    const char *decoded = strpbrk(name, "/?") == NULL ? url_decode(arena, name, strlen(name)) : NULL;
    if (decoded == NULL || *decoded == '\0') {
        return error_invalid(err, "permissions", "url: must be " PROJECTS_URL "/NAME for a project");
    }
    *project = decoded;
    return STATUS_OK;
}

int roles__permission_parse(const Covey__V1__Permission *permission, struct grant *out, struct arena *arena,
                            struct error *err)
{
    *out = (struct grant){"", RPC_ROLE_NONE};
    if (check_entity_type(permission->entity_type, err) != STATUS_OK ||
        parse_url(permission, &out->project, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const enum rpc_role *role = roles_of(out->project); *role != RPC_ROLE_NONE; role++) {
        if (str_eq(permission->entitlement, role_entitlement(*role))) {
            out->role = *role;
            return STATUS_OK;
        }
    }
    return error_invalid_choice(err, "permissions", *out->project != '\0' ? "viewer operator admin" : "viewer admin",
                                "Entitlement \"%.64s\" is not supported for a %s", permission->entitlement,
                                permission->entity_type);
}

/* ---- the permissions that can be granted ---- */

struct entity {
    int64_t id;          /* 0 for the server */
    const char *project; /* "" for the server */
    const char *url;
};

struct permission_list {
    struct rpc_call *call;
    const Covey__V1__ListPermissionsRequest *request;
    Covey__V1__ListPermissionsResponse *out;
    struct entity *entities;
    size_t entity_count;
};

static int add_permissions(struct sql *sql, const struct permission_list *list, int64_t id, const char *project,
                           struct error *err)
{
    struct arena *arena = rpc_arena(list->call);
    Covey__V1__ListPermissionsResponse *out = list->out;
    for (const enum rpc_role *role = roles_of(project); *role != RPC_ROLE_NONE; role++) {
        Covey__V1__Permission *permission = roles__permission(project, *role, arena);
        out->permissions = arena_grow(arena, out->permissions, out->n_permissions, sizeof(void *));
        out->permissions[out->n_permissions++] = permission;
        if (list->request->recursion == 0) {
            continue;
        }
        struct sql_stmt *rows = sql_query(sql,
                                          "SELECT name FROM auth_groups_permissions JOIN auth_groups g"
                                          " ON g.id = auth_group_id WHERE project_id IS nullif(?1, 0) AND role = ?2"
                                          " ORDER BY 1",
                                          "ii", id, (int64_t)*role);
        if (roles__read_texts(rows, &permission->groups, &permission->n_groups, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void add_entity(struct permission_list *list, int64_t id, const char *project)
{
    struct arena *arena = rpc_arena(list->call);
    list->entities = arena_grow(arena, list->entities, list->entity_count, sizeof *list->entities);
    list->entities[list->entity_count++] = (struct entity){id, arena_strdup(arena, project), url_of(project, arena)};
}

static int read_entities(struct sql *sql, struct permission_list *list, struct error *err)
{
    const struct caller *caller = rpc_caller(list->call);
    const char *type = list->request->entity_type, *project = list->request->project;
    list->entities = NULL;
    list->entity_count = 0;
    if (rpc_views_server(caller) && *project == '\0' && !str_eq(type, "project")) {
        add_entity(list, 0, "");
    }
    struct sql_stmt *rows =
        sql_query(sql, "SELECT id, name FROM projects WHERE ?1 IN ('', name) AND ?2 <> 'server' ORDER BY name", "ss",
                  project, type);
    while (sql_next(rows)) {
        if (rpc_views_server(caller) || rpc_sees(caller, sql_text(rows, 1))) {
            add_entity(list, sql_int(rows, 0), sql_text(rows, 1));
        }
    }
    return sql_done(rows, err);
}

static int by_url(const void *a, const void *b)
{
    return strcmp(((const struct entity *)a)->url, ((const struct entity *)b)->url);
}

static int read_permissions(struct sql *sql, void *ud, struct error *err)
{
    struct permission_list *list = ud;
    struct list_window *window = list_window_of(list->call);
    covey__v1__list_permissions_response__init(list->out);
    if (read_entities(sql, list, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (list_window_is_page(window) && list->entity_count > 1) { /* escaped names sort differently */
        qsort(list->entities, list->entity_count, sizeof *list->entities, by_url);
    }
    for (size_t i = 0; i < list->entity_count; i++) {
        const struct entity *entity = &list->entities[i];
        if (list_window_from(window, LIST_KEY(entity->url)) != NULL &&
            list_window_take(window, LIST_KEY(entity->url)) &&
            add_permissions(sql, list, entity->id, entity->project, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int roles__list_permissions(struct rpc_call *call, const Covey__V1__ListPermissionsRequest *request,
                            Covey__V1__ListPermissionsResponse **response, struct error *err, void *ud)
{
    if (*request->entity_type != '\0' && check_entity_type(request->entity_type, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    struct permission_list list = {.call = call, .request = request, .out = *response};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_permissions, &list, NULL, err);
}

/* ---- who has access to a project ---- */

struct access_list {
    struct arena *arena;
    const char *project, *instance; /* `instance` may be NULL */
    Covey__V1__AccessList *out;
};

/* ?1 is the project. ?2 to ?4 are the roles viewer, operator and project admin, and ?5 is the server's viewer. */
static const char access_query[] =
    "WITH granted AS (SELECT auth_group_id, CASE WHEN project_id IS NOT NULL THEN role WHEN role = ?5 THEN ?2 ELSE ?4"
    "  END AS role FROM auth_groups_permissions WHERE project_id IS NULL OR project_id = ?1)"
    " SELECT identifier, max(role), provider FROM ("
    "  SELECT coalesce(fingerprint, label) AS identifier, role, iif(c.id IS NULL, 'oidc', 'tls') AS provider,"
    "   coalesce(fingerprint, i.id) AS who FROM granted JOIN identities_auth_groups USING (auth_group_id)"
    "   JOIN identities i ON i.id = identity_id LEFT JOIN certificates c ON c.id = certificate_id"
    "   WHERE NOT blocked AND (type = 1 OR issuer = (SELECT value FROM config WHERE key = 'oidc.issuer'))"
    "  UNION ALL SELECT name, role, 'identity-provider-group', name FROM granted"
    "   JOIN auth_groups_identity_provider_groups USING (auth_group_id)"
    "   JOIN identity_provider_groups p ON p.id = identity_provider_group_id"
    "  UNION ALL SELECT fingerprint, iif(restricted, ?3, ?4), 'tls', fingerprint FROM certificates c WHERE type = 1"
    "   AND (NOT restricted OR c.id IN (SELECT certificate_id FROM certificates_projects WHERE project_id = ?1))"
    "   AND NOT EXISTS (SELECT 1 FROM identities WHERE certificate_id = c.id AND blocked))"
    " GROUP BY provider, who ORDER BY provider, identifier";

static int read_access(struct sql *sql, void *ud, struct error *err)
{
    const struct access_list *list = ud;
    Covey__V1__AccessList *out = list->out;
    int64_t project = 0, instances = 1;
    covey__v1__access_list__init(out);
    if (project_id(sql, list->project, &project, err) != STATUS_OK ||
        (list->instance != NULL &&
         sql_get_int(sql, &instances, err, "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2", "is",
                     project, list->instance) != STATUS_OK)) {
        return (int)err->code;
    }
    if (instances == 0) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    struct sql_stmt *rows =
        sql_query(sql, access_query, "iiiii", project, (int64_t)RPC_ROLE_VIEWER, (int64_t)RPC_ROLE_OPERATOR,
                  (int64_t)RPC_ROLE_PROJECT_ADMIN, (int64_t)RPC_ROLE_SERVER_VIEWER);
    while (sql_next(rows)) {
        out->entries = arena_grow(list->arena, out->entries, out->n_entries, sizeof(void *));
        Covey__V1__AccessEntry *entry = out->entries[out->n_entries++] = arena_alloc(list->arena, sizeof *entry);
        covey__v1__access_entry__init(entry);
        entry->identifier = arena_strdup(list->arena, sql_text(rows, 0));
        entry->role = (char *)role_entitlement((enum rpc_role)sql_int(rows, 1));
        entry->provider = arena_strdup(list->arena, sql_text(rows, 2));
    }
    return sql_done(rows, err);
}

static int get_access(struct rpc_call *call, const char *project, const char *instance,
                      Covey__V1__AccessList **response, struct error *err)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    struct access_list list = {rpc_arena(call), project_or_default(project), instance, *response};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_access, &list, NULL, err);
}

int roles__get_project_access(struct rpc_call *call, const Covey__V1__AuthNameRequest *request,
                              Covey__V1__AccessList **response, struct error *err, void *ud)
{
    return get_access(call, request->name, NULL, response, err);
}

int roles__get_instance_access(struct rpc_call *call, const Covey__V1__GetInstanceAccessRequest *request,
                               Covey__V1__AccessList **response, struct error *err, void *ud)
{
    return get_access(call, request->project, request->name, response, err);
}
