/* covey.v1.NetworkAcls. All handlers run on the leader. */
#include "acl_users.h"
#include "covey/v1/network_acl.rpc.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "proto/rpc/call_request.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/services/chassis/chassis.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/ovn/ovn.h"
#include "server/services/snapshots/references.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__NetworkAcl Acl;

struct acl_work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *name, *new_name, *if_match;
    const Google__Protobuf__FieldMask *mask; /* NULL for REST, whose PATCH replaces the description and all rules */
    bool patch, all_projects;
    Acl *acl;                   /* the content to write */
    struct list_window *window; /* of a list; may be NULL */
    Acl **acls;
    size_t count;
    int64_t id; /* for the log */
};

/* ---- reading ---- */

/* Finds the project that holds the ACLs which a project uses. Older versions kept the ACLs of a project without the key
 * features.networks in that project, where they stay until it has none left. */
static int find_owner(struct sql *sql, const char *project, int64_t *id, struct error *err)
{
    int64_t own = 0;
    if (project_id(sql, project, id, err) != STATUS_OK ||
        sql_get_int(sql, &own, err, "SELECT EXISTS (SELECT 1 FROM networks_acls WHERE project_id = ?1)", "i", *id) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return own != 0 ? STATUS_OK : network_owner(sql, project, id, err);
}

static void fill_used_by(const struct acl_work *work, struct acl_users users, Acl *acl)
{
    acl->used_by = arena_alloc(work->arena, (users.count + 1) * sizeof *acl->used_by);
    for (size_t i = 0; i < users.count; i++) {
        if (users.items[i].is_network || rpc_sees(work->caller, users.items[i].project)) {
            acl->used_by[acl->n_used_by++] = (char *)users.items[i].url;
        }
    }
}

#define SELECT_ACLS(order)                                                                                             \
    "SELECT a.name, a.content, p.name, p.id FROM networks_acls AS a JOIN projects AS p ON p.id = a.project_id"         \
    " WHERE (?3 OR p.id = ?1) AND (?2 IS NULL OR a.name = ?2) ORDER BY " order

static int read_acls(struct sql *sql, void *ud, struct error *err)
{
    struct acl_work *work = ud;
    int64_t project = 0;
    struct acl_users users;
    work->count = 0;
    work->acls = NULL;
    if (project_id(sql, work->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (find_owner(sql, work->project, &project, err) != STATUS_OK ||
        acl_users_load(sql, work->name, work->arena, &users, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(
        sql, list_window_is_page(work->window) ? SELECT_ACLS("p.name, a.name") : SELECT_ACLS("a.name, p.name"), "isi",
        project, work->name, (int64_t)work->all_projects);
    while (sql_next(s)) {
        if ((work->all_projects && !rpc_sees(work->caller, sql_text(s, 2))) ||
            !list_window_select(work->window, LIST_KEY(sql_text(s, 2), sql_text(s, 0)))) {
            continue;
        }
        Acl *acl = acl_read(sql_text(s, 0), sql_text(s, 1), work->arena, err);
        if (acl == NULL) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        fill_used_by(work, acl_users_of(&users, sql_int(s, 3), acl->name), acl);
        acl->project = arena_strdup(work->arena, sql_text(s, 2));
        acl->etag = etag_make(work->arena, &acl->base, "config,description,egress,ingress");
        work->acls = arena_grow(work->arena, work->acls, work->count, sizeof(void *));
        work->acls[work->count++] = acl;
    }
    return sql_done(s, err);
}

static int list_acls(struct rpc_call *call, const Covey__V1__ListNetworkAclsRequest *request,
                     Covey__V1__ListNetworkAclsResponse **response, struct error *err, void *ud)
{
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .all_projects = request->all_projects,
                            .window = list_window_of(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_acls, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListNetworkAclsResponse *out = arena_alloc(work.arena, sizeof *out);
    covey__v1__list_network_acls_response__init(out);
    *response = out;
    if (request->recursion != 0) {
        out->acls = work.acls;
        out->n_acls = work.count;
    }
    out->urls = arena_alloc(work.arena, (work.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < work.count; i++) {
        out->urls[out->n_urls++] =
            project_url(work.arena, url_format(work.arena, "/1.0/network-acls/%s", work.acls[i]->name),
                        work.all_projects ? work.acls[i]->project : work.project);
    }
    return STATUS_OK;
}

static int get_acl(struct rpc_call *call, const Covey__V1__GetNetworkAclRequest *request,
                   Covey__V1__NetworkAcl **response, struct error *err, void *ud)
{
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_acls, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work.count == 0) {
        return error_because(err, CAUSE_NO_ACL, STATUS_NOT_FOUND, "Network ACL not found");
    }
    *response = work.acls[0];
    return STATUS_OK;
}

/* ---- writing ---- */

static void emit_event(struct rpc_call *call, const char *action, const struct acl_work *work, const char *name)
{
    const char *source = project_url(work->arena, url_format(work->arena, "/1.0/network-acls/%s", name), work->project);
    events_lifecycle(action, source, work->project, rpc_caller(call), NULL, NULL);
}

static int find_owner_for_write(struct sql *sql, const struct acl_work *work, int64_t *project, struct error *err)
{
    if (network_check_writer(sql, work->caller, work->project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return find_owner(sql, work->project, project, err);
}

/* Every write calls this, so that its `then` knows whose ACLs have changed. */
static void note_change(int64_t project, struct buf *result)
{
    ovn_acls_changed(project);
    network_remember_id(result, project);
}

/* Only the ACLs of the default project can be used by bridges. */
static int send_to_members(struct rpc_call *call, void *work, const struct db_written *written,
                           ProtobufCMessage **response, struct error *err)
{
    const struct acl_work *acl = work;
    return network_remembered_id(written->result) > HOST_NETWORKS_PROJECT_ID
               ? STATUS_OK
               : rules_send_acl(acl->name, acl->new_name, err);
}

/* Other changes concern only unused ACLs, so nobody needs to wait for OVN. */
static int apply_update(struct rpc_call *call, void *work, const struct db_written *written,
                        ProtobufCMessage **response, struct error *err)
{
    if (send_to_members(call, work, written, response, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovn_wait_for_project(network_remembered_id(written->result), err);
}

static int find_acl(struct sql *sql, const struct acl_work *work, int64_t *id, int64_t *project, struct error *err)
{
    if (find_owner_for_write(sql, work, project, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = sql_get_int(sql, id, err, "SELECT id FROM networks_acls WHERE project_id = ?1 AND name = ?2", "is",
                             *project, work->name);
    return status == STATUS_NOT_FOUND ? error_because(err, CAUSE_NO_ACL, STATUS_NOT_FOUND, "Network ACL not found")
                                      : status;
}

static int check_unused(struct sql *sql, const struct acl_work *work, int64_t project, struct error *err)
{
    struct acl_users users;
    if (acl_users_load(sql, work->name, work->arena, &users, err) != STATUS_OK) {
        return (int)err->code;
    }
    users = acl_users_of(&users, project, work->name);
    if (users.count == 0) {
        return STATUS_OK;
    }
    char *urls[HINT_ITEMS_MAX];
    size_t named = 0;
    for (size_t i = 0; i < users.count && named < HINT_ITEMS_MAX; i++) {
        if (rpc_sees(work->caller, users.items[i].project)) {
            urls[named++] = (char *)users.items[i].url;
        }
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Cannot rename or delete an ACL that is in use");
    return error_hint_users(err, urls, named, users.count);
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct acl_work *work = ud;
    int64_t project = 0, count = 0;
    if (find_owner_for_write(sql, work, &project, err) != STATUS_OK ||
        acl_check_subjects(sql, project, work->name, work->acl, work->arena, err) != STATUS_OK ||
        network_check_share(sql, project, "SELECT count(*) FROM networks_acls WHERE project_id = ?1", "ACLs", err) !=
            STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_acls", "") != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= ACLS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d ACLs", ACLS_MAX);
    }
    note_change(project, result);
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
        .step = "create", .write = create_write, .tell = emit_created, .then = send_to_members, .then_blocks = true};
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .name = request->name};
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

/* The request's ACL, with the stored values of the fields that its mask leaves alone. */
static Acl masked_acl(const struct acl_work *work, const Acl *stored)
{
    Acl acl = *work->acl;
    if (!mask_has(work->mask, "description")) {
        acl.description = stored->description;
    }
    if (!mask_has(work->mask, "egress")) {
        acl.egress = stored->egress;
        acl.n_egress = stored->n_egress;
    }
    if (!mask_has(work->mask, "ingress")) {
        acl.ingress = stored->ingress;
        acl.n_ingress = stored->n_ingress;
    }
    return acl;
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
        return error_because(err, CAUSE_NO_ACL, STATUS_NOT_FOUND, "Network ACL not found");
    }
    if (etag_check(work->if_match != NULL ? work->if_match : "", now.acls[0]->etag, err) != STATUS_OK ||
        acl_check_subjects(sql, project, work->name, work->acl, work->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_change(project, result);
    struct settings config = {0};
    if (work->patch) {
        settings_from_map(&config, now.acls[0]->config, now.acls[0]->n_config, work->arena);
    }
    for (size_t i = 0; i < work->acl->n_config; i++) {
        settings_set(&config, work->acl->config[i]->key, work->acl->config[i]->value, work->arena);
    }
    Acl next = masked_acl(work, now.acls[0]);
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
        .step = "update", .write = update_write, .tell = emit_updated, .then = apply_update, .then_blocks = true};
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .name = request->name,
                            .if_match = request->if_match,
                            .mask = rpc_call_is_grpc(call) ? request->update_mask : NULL,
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

static int refuse_own_name(const struct acl_subject *subject, void *ud, struct error *err)
{
    if (subject->kind == SUBJECT_ACL && str_eq(subject->name, ud)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot rename an ACL whose rules refer to its own name");
    }
    return STATUS_OK;
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct acl_work *work = ud;
    struct acl_work now = {.arena = work->arena, .project = work->project, .name = work->name};
    int64_t id = 0, project = 0;
    if (find_acl(sql, work, &id, &project, err) != STATUS_OK || check_unused(sql, work, project, err) != STATUS_OK ||
        read_acls(sql, &now, err) != STATUS_OK ||
        (now.count > 0 && acl_each_named_subject(now.acls[0], refuse_own_name, (void *)work->name, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (references_note_rename(sql, REFERENCE_ACL, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_change(project, result);
    int status = sql_exec(sql, err, "UPDATE networks_acls SET name = ?2 WHERE id = ?1", "is", id, work->new_name);
    return status == STATUS_ALREADY_EXISTS
               ? error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s\" already in use", work->new_name)
               : status;
}

static int rename_acl(struct rpc_call *call, const Covey__V1__RenameNetworkAclRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "rename", .write = rename_write, .then = send_to_members, .then_blocks = true};
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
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
    if (find_acl(sql, work, &id, &project, err) != STATUS_OK || check_unused(sql, work, project, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_change(project, result);
    return sql_exec(sql, err, "DELETE FROM networks_acls WHERE id = ?1", "i", id);
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    emit_event(call, "network-acl-deleted", work, ((const struct acl_work *)work)->name);
}

static int delete_acl(struct rpc_call *call, const Covey__V1__DeleteNetworkAclRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "delete", .write = delete_write, .tell = emit_deleted, .then = send_to_members, .then_blocks = true};
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .name = request->name};
    return change_start(call, &kind, &work, sizeof work, err);
}

/* ---- the log ---- */

static int read_id(struct sql *sql, void *ud, struct error *err)
{
    struct acl_work *work = ud;
    int64_t project = 0;
    return find_acl(sql, work, &work->id, &project, err);
}

static int get_log(struct rpc_call *call, const Covey__V1__GetNetworkAclRequest *request,
                   Covey__V1__NetworkAclLog **response, struct error *err, void *ud)
{
    struct acl_work work = {.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .project = project_or_default(request->project),
                            .name = request->name};
    struct buf text = {0};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_id, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = chassis_read_acl_log(work.id, &text, err);
    *response = arena_alloc(work.arena, sizeof **response);
    covey__v1__network_acl_log__init(*response);
    (*response)->text = arena_strdup(work.arena, text.data != NULL ? text.data : "");
    buf_free(&text);
    return status;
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
        RPC_METHOD(Api_NetworkAcls, GetNetworkAclLog, get_log),
    };
    rpc_bind("covey.v1.NetworkAcls", bindings, countof(bindings), NULL);
}
