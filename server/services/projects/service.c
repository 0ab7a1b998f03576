/* covey.v1.Projects: reading, and the list of methods. Runs on the leader. Restricted clients see their projects only. */
#include "projects.h"
#include "proto/core/url.h"
#include "server/core/base/etag.h"
#include "server/cluster/noun.h"
#include "server/core/base/list_window.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/zones/zones.h"

#include <string.h>

static int read_config(struct sql *sql, struct arena *arena, int64_t id, Covey__V1__Project *out, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM projects_config WHERE project_id = ?1", "i", id) != STATUS_OK) {
        return err->code;
    }
    out->config = arena_alloc(arena, ((size_t)count + 1) * sizeof *out->config);
    struct sql_stmt *s = sql_query(sql, "SELECT key, value FROM projects_config WHERE project_id = ?1 ORDER BY key", "i", id);
    while (sql_next(s) && out->n_config < (size_t)count) {
        Covey__V1__Project__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__project__config_entry__init(entry);
        entry->key = arena_strdup(arena, sql_text(s, 0));
        entry->value = arena_strdup(arena, sql_text(s, 1));
        out->config[out->n_config++] = entry;
    }
    return sql_done(s, err);
}

static int read_used_by(struct sql *sql, struct arena *arena, int64_t id, Covey__V1__Project *out, struct error *err)
{
    static const char users[] = "SELECT '/1.0/images/' || fingerprint AS url FROM images WHERE project_id = ?1 UNION ALL"
                                " SELECT '/1.0/instances/' || name FROM instances WHERE project_id = ?1 UNION ALL"
                                " SELECT '/1.0/networks/' || name FROM networks WHERE project_id = ?1 UNION ALL"
                                " SELECT '/1.0/profiles/' || url_segment(name) FROM profiles WHERE project_id = ?1 UNION ALL"
                                " SELECT '/1.0/storage-pools/' || p.name || '/volumes/custom/' || url_segment(v.name) FROM storage_volumes v"
                                " JOIN storage_pools p ON p.id = v.storage_pool_id WHERE v.project_id = ?1 AND v.type = 2 ORDER BY url";
    static const char acls[] = "SELECT '/1.0/network-acls/' || name FROM networks_acls WHERE project_id = ?1 ORDER BY 1";
    int64_t count = 0, acl_count = 0;
    struct zone_row *zones = NULL;
    size_t zone_count = 0;
    if (zones_load(sql, id, NULL, arena, &zones, &zone_count, err) != STATUS_OK ||
        sql_get_int(sql, &acl_count, err, "SELECT count(*) FROM networks_acls WHERE project_id = ?1", "i", id) != STATUS_OK ||
        sql_get_int(sql, &count, err,
            "SELECT (SELECT count(*) FROM images WHERE project_id = ?1) + (SELECT count(*) FROM instances WHERE project_id = ?1)"
            " + (SELECT count(*) FROM networks WHERE project_id = ?1)"
            " + (SELECT count(*) FROM profiles WHERE project_id = ?1)"
            " + (SELECT count(*) FROM storage_volumes WHERE project_id = ?1 AND type = 2)", "i", id) != STATUS_OK) {
        return err->code;
    }
    out->used_by = arena_alloc(arena, ((size_t)count + (size_t)acl_count + zone_count + 1) * sizeof *out->used_by);
    const char *suffix = strcmp(out->name, "default") == 0 ? "" : url_format(arena, "?project=%s", out->name);
    struct sql_stmt *s = sql_query(sql, users, "i", id);
    while (sql_next(s) && out->n_used_by < (size_t)count) {
        out->used_by[out->n_used_by++] = arena_printf(arena, "%s%s", sql_text(s, 0), suffix);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < zone_count; i++) {
        out->used_by[out->n_used_by++] = zone_url(arena, zones[i].name, NULL, out->name);
    }
    s = sql_query(sql, acls, "i", id);
    while (sql_next(s) && acl_count-- > 0) {
        out->used_by[out->n_used_by++] = arena_printf(arena, "%s%s", sql_text(s, 0), suffix);
    }
    return sql_done(s, err);
}

int projects__read(struct sql *sql, void *ud, struct error *err)
{
    struct projects_read *read = ud;
    int status = STATUS_OK;
    read->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, description FROM projects WHERE (?1 IS NULL OR name = ?1) AND name >= ?2 ORDER BY name", "ss", read->only,
                                   list_window_from(read->window, LIST_START));
    while (status == STATUS_OK && sql_next(s)) {
        if (!rpc_sees(read->caller, sql_text(s, 1))) {
            continue;
        }
        if (!list_window_take(read->window, LIST_KEY(sql_text(s, 1)))) {
            break;
        }
        Covey__V1__Project *out = arena_alloc(read->arena, sizeof *out);
        covey__v1__project__init(out);
        out->name = arena_strdup(read->arena, sql_text(s, 1));
        out->description = arena_strdup(read->arena, sql_text(s, 2));
        status = read_config(sql, read->arena, sql_int(s, 0), out, err);
        status = status == STATUS_OK ? read_used_by(sql, read->arena, sql_int(s, 0), out, err) : status;
        out->etag = etag_make(read->arena, &out->base, "description,config");
        read->list = arena_grow(read->arena, read->list, read->count, sizeof *read->list);
        read->list[read->count++] = out;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int list(struct rpc_call *call, const Covey__V1__ListProjectsRequest *request, Covey__V1__ListProjectsResponse **response, struct error *err, void *ud)
{
    struct projects_read read = {.arena = rpc_arena(call), .caller = rpc_caller(call), .window = list_window_of(call)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, projects__read, &read, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListProjectsResponse *out = arena_alloc(read.arena, sizeof *out);
    covey__v1__list_projects_response__init(out);
    if (request->recursion != 0) {
        out->projects = read.list;
        out->n_projects = read.count;
    }
    out->urls = arena_alloc(read.arena, (read.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < read.count; i++) {
        out->urls[out->n_urls++] = url_format(read.arena, "/1.0/projects/%s", read.list[i]->name);
    }
    *response = out;
    return STATUS_OK;
}

static int get(struct rpc_call *call, const Covey__V1__GetProjectRequest *request, Covey__V1__Project **response, struct error *err, void *ud)
{
    struct projects_read read = {.arena = rpc_arena(call), .caller = rpc_caller(call), .only = request->name};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, projects__read, &read, NULL, err);
    if (status == STATUS_OK && read.count == 0) {
        status = error_because(err, CAUSE_NO_PROJECT, STATUS_NOT_FOUND, "Project not found");
    }
    if (status == STATUS_OK) {
        *response = read.list[0];
    }
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Projects, ListProjects, list),
    RPC_METHOD(Api_Projects, GetProject, get),
    RPC_METHOD(Api_Projects, GetProjectState, projects__state),
    RPC_METHOD(Api_Projects, CreateProject, projects__create, .brief = true),
    RPC_METHOD(Api_Projects, SetUpProject, projects__set_up),
    RPC_METHOD(Api_Projects, UpdateProject, projects__update, .brief = true),
    RPC_METHOD(Api_Projects, RenameProject, projects__rename),
    RPC_METHOD(Api_Projects, DeleteProject, projects__delete),
};

static void bind(struct daemon *daemon)
{
    projects__register();
    rpc_bind("covey.v1.Projects", bindings, sizeof bindings / sizeof *bindings, NULL);
}

const struct noun projects_noun = {.bind = bind};
