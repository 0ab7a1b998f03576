/* covey.v1.ProviderGroups, on the leader. */
#include "private.h"

#include "server/core/base/etag.h"
#include <stdcountof.h>

typedef Covey__V1__ProviderGroup provider_group;

/* Providers name their groups with paths and distinguished names, so every printable character is allowed. */
static const struct named_kind kind = {"Identity provider group",
                                       "identity_provider_groups",
                                       "/1.0/auth/identity-provider-groups",
                                       "identity-provider-group",
                                       "",
                                       CAUSE_NO_PROVIDER_GROUP};
static const struct group_links links = {
    .list = "SELECT name FROM auth_groups_identity_provider_groups JOIN auth_groups g ON g.id = auth_group_id"
            " WHERE identity_provider_group_id = ?1 ORDER BY 1",
    .clear = "DELETE FROM auth_groups_identity_provider_groups WHERE identity_provider_group_id = ?1",
    .add = "INSERT OR IGNORE INTO auth_groups_identity_provider_groups (identity_provider_group_id, auth_group_id)"
           " VALUES (?1, ?2)",
};

struct provider_work {
    struct rpc_call *call;
    const char *name;                               /* NULL for all */
    const Covey__V1__ProviderGroupRequest *request; /* of a write */
    bool creates, replaces;
    provider_group **found;
    size_t count;
};

static int read_one(struct sql *sql, struct provider_work *work, int64_t id, const char *name, struct error *err)
{
    struct arena *arena = rpc_arena(work->call);
    work->found = arena_grow(arena, work->found, work->count, sizeof(provider_group *));
    provider_group *out = work->found[work->count++] = arena_alloc(arena, sizeof *out);
    covey__v1__provider_group__init(out);
    out->name = arena_strdup(arena, name);
    if (roles__read_texts(sql_query(sql, links.list, "i", id), &out->groups, &out->n_groups, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->etag = etag_make(arena, &out->base, "groups");
    return STATUS_OK;
}

static int read_provider_groups(struct sql *sql, void *ud, struct error *err)
{
    struct provider_work *work = ud;
    int64_t id = 0;
    work->count = 0;
    if (work->name != NULL) {
        return roles__find(sql, &kind, work->name, &id, err) == STATUS_OK ? read_one(sql, work, id, work->name, err)
                                                                          : (int)err->code;
    }
    struct sql_stmt *rows = sql_query(sql, "SELECT id, name FROM identity_provider_groups ORDER BY name", "");
    while (sql_next(rows)) {
        if (read_one(sql, work, sql_int(rows, 0), sql_text(rows, 1), err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int list_provider_groups(struct rpc_call *call, const Covey__V1__ListAuthRequest *request,
                                Covey__V1__ListProviderGroupsResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct provider_work work = {.call = call};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_provider_groups, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListProviderGroupsResponse *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__list_provider_groups_response__init(out);
    if (request->recursion != 0) {
        out->provider_groups = work.found;
        out->n_provider_groups = work.count;
    }
    out->urls = arena_alloc(arena, (work.count + 1) * sizeof *out->urls);
    for (; out->n_urls < work.count; out->n_urls++) {
        out->urls[out->n_urls] = roles__url(kind.url, work.found[out->n_urls]->name, arena);
    }
    return STATUS_OK;
}

static int get_provider_group(struct rpc_call *call, const Covey__V1__AuthNameRequest *request,
                              provider_group **response, struct error *err, void *ud)
{
    struct provider_work work = {.call = call, .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_provider_groups, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = work.found[0];
    return STATUS_OK;
}

static int write_provider_group(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct provider_work *work = ud;
    const Covey__V1__ProviderGroupRequest *request = work->request;
    int64_t id = 0;
    work->count = 0;
    if ((work->creates ? roles__insert : roles__find)(sql, &kind, request->name, &id, err) != STATUS_OK ||
        read_one(sql, work, id, request->name, err) != STATUS_OK ||
        etag_check(request->if_match, work->found[0]->etag, err) != STATUS_OK ||
        roles__link(sql, &links, id, request->groups, request->n_groups, work->replaces, err) != STATUS_OK) {
        return (int)err->code;
    }
    roles__emit(work->call, &kind, work->creates ? "created" : "updated", request->name, NULL);
    return STATUS_OK;
}

static int create_provider_group(struct rpc_call *call, const Covey__V1__ProviderGroupRequest *request,
                                 Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct provider_work work = {.call = call, .request = request, .creates = true};
    return roles__change(call, write_provider_group, &work, sizeof work, err);
}

static int update_provider_group(struct rpc_call *call, const Covey__V1__ProviderGroupRequest *request,
                                 Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct provider_work work = {.call = call, .request = request, .replaces = true};
    return roles__change(call, write_provider_group, &work, sizeof work, err);
}

static int extend_provider_group(struct rpc_call *call, const Covey__V1__ProviderGroupRequest *request,
                                 Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct provider_work work = {.call = call, .request = request};
    return roles__change(call, write_provider_group, &work, sizeof work, err);
}

static int rename_provider_group(struct rpc_call *call, const Covey__V1__RenameAuthRequest *request,
                                 Covey__V1__Empty **response, struct error *err, void *ud)
{
    return roles__rename(call, &kind, request, err);
}

static int delete_provider_group(struct rpc_call *call, const Covey__V1__AuthNameRequest *request,
                                 Covey__V1__Empty **response, struct error *err, void *ud)
{
    return roles__delete(call, &kind, request->name, err);
}

void roles__bind_provider_groups(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_ProviderGroups, ListProviderGroups, list_provider_groups),
        RPC_METHOD(Api_ProviderGroups, GetProviderGroup, get_provider_group),
        RPC_METHOD(Api_ProviderGroups, CreateProviderGroup, create_provider_group),
        RPC_METHOD(Api_ProviderGroups, UpdateProviderGroup, update_provider_group),
        RPC_METHOD(Api_ProviderGroups, ExtendProviderGroup, extend_provider_group),
        RPC_METHOD(Api_ProviderGroups, RenameProviderGroup, rename_provider_group),
        RPC_METHOD(Api_ProviderGroups, DeleteProviderGroup, delete_provider_group),
    };
    rpc_bind("covey.v1.ProviderGroups", bindings, countof(bindings), NULL);
}
