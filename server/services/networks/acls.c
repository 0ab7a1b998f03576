/* covey.v1.NetworkAcls. All handlers run on the leader. */
#include "covey/v1/network_acl.rpc.h"
#include "rules.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include <string.h>

typedef Covey__V1__NetworkAcl Acl;

struct acl_work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *name, *new_name, *if_match;
    bool patch, all_projects;
    Acl *acl; /* the content to write */
    Acl **acls;
    size_t count;
};

/* ---- reading ---- */

/* Selects the networks that use the ACL ?1 of the project ?2. */
#define ACL_USERS                                                                                                      \
    "FROM networks_config c JOIN networks ON networks.id = c.network_id WHERE c.key = 'security.acls'"                 \
    " AND project_id = ?2 AND instr(',' || replace(c.value, ' ', '') || ',', ',' || ?1 || ',') > 0"

static int fill_used_by(struct sql *sql, int64_t project, struct arena *arena, Acl *acl, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT networks.name " ACL_USERS " ORDER BY 1", "si", acl->name, project);
    while (sql_next(s)) {
        acl->used_by = arena_grow(arena, acl->used_by, acl->n_used_by, sizeof *acl->used_by);
        acl->used_by[acl->n_used_by++] = arena_printf(arena, "/1.0/networks/%s", sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_acls(struct sql *sql, void *ud, struct error *err)
{
    struct acl_work *work = ud;
    int64_t project = 0;
    bool known = false;
    work->count = 0;
    work->acls = NULL;
    if (project_using(sql, work->project, "features.networks", &project, err) != STATUS_OK ||
        rules_known(sql, &known, err) != STATUS_OK || !known) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT a.name, a.content, p.name, p.id FROM networks_acls AS a JOIN projects AS p ON p.id = a.project_id"
        " WHERE (?3 OR p.id = ?1) AND (?2 IS NULL OR a.name = ?2) ORDER BY a.name, p.name",
        "isi", project, work->name, (int64_t)work->all_projects);
    while (err->code == STATUS_OK && sql_next(s)) {
        if (work->all_projects && !rpc_sees(work->caller, sql_text(s, 2))) {
            continue;
        }
        Acl *acl = acl_read(sql_text(s, 0), sql_text(s, 1), work->arena, err);
        if (acl == NULL || fill_used_by(sql, sql_int(s, 3), work->arena, acl, err) != STATUS_OK) {
            break;
        }
        acl->project = arena_strdup(work->arena, sql_text(s, 2));
        acl->etag = etag_make(work->arena, &acl->base, "config,description,egress,ingress");
        work->acls = arena_grow(work->arena, work->acls, work->count, sizeof(void *));
        work->acls[work->count++] = acl;
    }
    sql_done(s, err->code == STATUS_OK ? err : ERROR_IGNORED);
    return (int)err->code;
}

static int list_acls(struct rpc_call *call, const Covey__V1__ListNetworkAclsRequest *request,
                     Covey__V1__ListNetworkAclsResponse **response, struct error *err, void *ud)
{
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .all_projects = request->all_projects};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_acls, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListNetworkAclsResponse *out = arena_alloc(work.arena, sizeof *out);
    covey__v1__list_network_acls_response__init(out);
    *response = out;
    if (request->recursion != 0) {
        out->acls = work.acls;
        out->n_acls = work.count;
        return STATUS_OK;
    }
    out->urls = arena_alloc(work.arena, (work.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < work.count; i++) {
        out->urls[out->n_urls++] =
            project_url(work.arena, arena_printf(work.arena, "/1.0/network-acls/%s", work.acls[i]->name),
                        work.all_projects ? work.acls[i]->project : work.project);
    }
    return STATUS_OK;
}

static int get_acl(struct rpc_call *call, const Covey__V1__GetNetworkAclRequest *request,
                   Covey__V1__NetworkAcl **response, struct error *err, void *ud)
{
    struct acl_work work = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_acls, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work.count == 0) {
        return error_set(err, STATUS_NOT_FOUND, "Network ACL not found");
    }
    *response = work.acls[0];
    return STATUS_OK;
}

/* ---- writing ---- */

static void emit_event(struct rpc_call *call, const char *action, const struct acl_work *work, const char *name)
{
    const char *source =
        project_url(work->arena, arena_printf(work->arena, "/1.0/network-acls/%s", name), work->project);
    events_lifecycle(action, source, work->project, rpc_caller(call), NULL, NULL);
}

static int find_acl(struct sql *sql, const struct acl_work *work, int64_t *id, int64_t *project, struct error *err)
{
    if (rules_need(sql, err) != STATUS_OK ||
        project_using(sql, work->project, "features.networks", project, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = sql_get_int(sql, id, err, "SELECT id FROM networks_acls WHERE project_id = ?1 AND name = ?2", "is",
                             *project, work->name);
    return status == STATUS_NOT_FOUND ? error_set(err, STATUS_NOT_FOUND, "Network ACL not found") : status;
}

static int check_unused(struct sql *sql, const char *name, int64_t project, struct error *err)
{
    int64_t users = 0;
    if (sql_get_int(sql, &users, err, "SELECT count(*) " ACL_USERS, "si", name, project) != STATUS_OK) {
        return (int)err->code;
    }
    if (users > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot rename or delete an ACL that is in use");
    }
    return STATUS_OK;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct acl_work *work = ud;
    int64_t project = 0, count = 0;
    if (rules_need(sql, err) != STATUS_OK ||
        project_using(sql, work->project, "features.networks", &project, err) != STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_acls", "") != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= ACLS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d ACLs", ACLS_MAX);
    }
    int status = sql_exec(sql, err, "INSERT INTO networks_acls (project_id, name, content) VALUES (?1, ?2, ?3)", "iss",
                          project, work->name, acl_content(work->acl, work->arena));
    return status == STATUS_ALREADY_EXISTS ? error_set(err, STATUS_ALREADY_EXISTS, "The network ACL already exists")
                                           : status;
}

static void emit_created(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-acl-created", work, ((const struct acl_work *)work)->name);
}

static int create_acl(struct rpc_call *call, const Covey__V1__CreateNetworkAclRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "create", .write = create_write, .tell = emit_created, .then = rules_after_commit, .then_blocks = true};
    struct acl_work work = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name};
    work.acl = arena_alloc(work.arena, sizeof *work.acl);
    covey__v1__network_acl__init(work.acl);
    work.acl->description = request->description;
    work.acl->egress = request->egress;
    work.acl->n_egress = request->n_egress;
    work.acl->ingress = request->ingress;
    work.acl->n_ingress = request->n_ingress;
    work.acl->config = (Covey__V1__NetworkAcl__ConfigEntry **)request->config;
    work.acl->n_config = request->n_config;
    return acl_name_check(work.name, err) == STATUS_OK && acl_check(work.acl, work.arena, err) == STATUS_OK
               ? change_start(call, &kind, &work, sizeof work, err)
               : (int)err->code;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct acl_work *work = ud;
    int64_t id = 0, project = 0;
    struct acl_work now = {.arena = work->arena, .project = work->project, .name = work->name};
    if (find_acl(sql, work, &id, &project, err) != STATUS_OK || read_acls(sql, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now.count == 0) {
        return error_set(err, STATUS_NOT_FOUND, "Network ACL not found");
    }
    if (etag_check(work->if_match != NULL ? work->if_match : "", now.acls[0]->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings config = {0};
    if (work->patch) {
        settings_from_map(&config, now.acls[0]->config, now.acls[0]->n_config, work->arena);
    }
    for (size_t i = 0; i < work->acl->n_config; i++) {
        settings_set(&config, work->acl->config[i]->key, work->acl->config[i]->value, work->arena);
    }
    Acl next = *work->acl;
    next.config =
        settings_to_map(&config, &covey__v1__network_acl__config_entry__descriptor, &next.n_config, work->arena);
    return sql_exec(sql, err, "UPDATE networks_acls SET content = ?2 WHERE id = ?1", "is", id,
                    acl_content(&next, work->arena));
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-acl-updated", work, ((const struct acl_work *)work)->name);
}

static int update_acl(struct rpc_call *call, const Covey__V1__UpdateNetworkAclRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "update", .write = update_write, .tell = emit_updated, .then = rules_after_commit, .then_blocks = true};
    struct acl_work work = {.arena = rpc_arena(call),
                            .project = project_or_default(request->project),
                            .name = request->name,
                            .if_match = request->if_match,
                            .patch = request->update_mask != NULL};
    work.acl = arena_alloc(work.arena, sizeof *work.acl);
    covey__v1__network_acl__init(work.acl);
    work.acl->description = request->description;
    work.acl->egress = request->egress;
    work.acl->n_egress = request->n_egress;
    work.acl->ingress = request->ingress;
    work.acl->n_ingress = request->n_ingress;
    work.acl->config = (Covey__V1__NetworkAcl__ConfigEntry **)request->config;
    work.acl->n_config = request->n_config;
    return acl_check(work.acl, work.arena, err) == STATUS_OK ? change_start(call, &kind, &work, sizeof work, err)
                                                             : (int)err->code;
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct acl_work *work = ud;
    int64_t id = 0, project = 0;
    if (find_acl(sql, work, &id, &project, err) != STATUS_OK ||
        check_unused(sql, work->name, project, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = sql_exec(sql, err, "UPDATE networks_acls SET name = ?2 WHERE id = ?1", "is", id, work->new_name);
    return status == STATUS_ALREADY_EXISTS
               ? error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s\" already in use", work->new_name)
               : status;
}

static void emit_renamed(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-acl-renamed", work, ((const struct acl_work *)work)->new_name);
}

static int rename_acl(struct rpc_call *call, const Covey__V1__RenameNetworkAclRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "rename", .write = rename_write, .tell = emit_renamed, .then = rules_after_commit, .then_blocks = true};
    struct acl_work work = {.arena = rpc_arena(call),
                            .project = project_or_default(request->project),
                            .name = request->old_name,
                            .new_name = request->name};
    return acl_name_check(work.new_name, err) == STATUS_OK ? change_start(call, &kind, &work, sizeof work, err)
                                                           : (int)err->code;
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct acl_work *work = ud;
    int64_t id = 0, project = 0;
    return find_acl(sql, work, &id, &project, err) == STATUS_OK &&
                   check_unused(sql, work->name, project, err) == STATUS_OK
               ? sql_exec(sql, err, "DELETE FROM networks_acls WHERE id = ?1", "i", id)
               : (int)err->code;
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-acl-deleted", work, ((const struct acl_work *)work)->name);
}

static int delete_acl(struct rpc_call *call, const Covey__V1__DeleteNetworkAclRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "delete", .write = delete_write, .tell = emit_deleted, .then = rules_after_commit, .then_blocks = true};
    struct acl_work work = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name};
    return change_start(call, &kind, &work, sizeof work, err);
}

void acls_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkAcls, ListNetworkAcls, list_acls),
        RPC_METHOD(Api_NetworkAcls, GetNetworkAcl, get_acl),
        RPC_METHOD(Api_NetworkAcls, CreateNetworkAcl, create_acl),
        RPC_METHOD(Api_NetworkAcls, UpdateNetworkAcl, update_acl),
        RPC_METHOD(Api_NetworkAcls, RenameNetworkAcl, rename_acl),
        RPC_METHOD(Api_NetworkAcls, DeleteNetworkAcl, delete_acl),
    };
    rpc_bind("covey.v1.NetworkAcls", bindings, sizeof bindings / sizeof *bindings, NULL);
}
