/* See usage.h. Also serves covey.v1.StorageUsage. */
#include "usage.h"

#include "covey/internal/v1/space.call.h"
#include "covey/v1/space.rpc.h"
#include "hidden.h"
#include "pools.h"
#include "proto/rpc/roles.h"
#include "server/agent/storage/drivers/layout.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/sql_values.h"
#include "sizes.h"
#include "users.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { SPACE_MS = 5000, SIZES_WAIT_MS = 500, SIZES_MS = 2000, KIND_IMAGE = VOLUME_FOLDERS - 1 };

/* The pool on one member. */
struct part {
    uint64_t member;
    Covey__Internal__V1__PoolSpec *spec;
    Covey__V1__MemberPoolUsage *shown;
};

struct reading {
    const struct pool_usage_query *query;
    struct arena *arena;
    bool is_shared, sees_all;
    struct pool_users users;
    struct part *parts;
    size_t count;
    /* The replicas without a size, and their originals. */
    Covey__V1__PoolUser **unmeasured;
    struct wanted_size *originals;
    size_t unmeasured_count;
};

/* ---- the database ---- */

/* One member answers for a shared pool. The leader is preferred, because it is certain to be online. */
static int read_parts(struct sql *sql, struct reading *in, int64_t pool, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT n.id, n.name FROM storage_pools_nodes x JOIN nodes n ON n.id = x.node_id WHERE x.storage_pool_id = ?1"
        " AND x.state = " SQL_PHASED_CREATED " AND n.state <> " SQL_MEMBER_PENDING " AND ?2 IN (0, n.id)"
        " ORDER BY n.id <> ?3, n.name LIMIT ?4",
        "iiii", pool, (int64_t)in->query->member, in->is_shared ? (int64_t)daemon_id(the_daemon) : (int64_t)0,
        in->is_shared ? (int64_t)1 : (int64_t)-1);
    while (sql_next(row)) {
        struct part part = {.member = (uint64_t)sql_int(row, 0), .shown = arena_alloc(in->arena, sizeof *part.shown)};
        covey__v1__member_pool_usage__init(part.shown);
        part.shown->location = arena_strdup(in->arena, in->is_shared ? "" : sql_text(row, 1));
        if (pool_spec_of(sql, pool, part.member, &part.spec, in->arena, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
        in->parts = arena_grow(in->arena, in->parts, in->count, sizeof part);
        in->parts[in->count++] = part;
    }
    return sql_done(row, err);
}

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct reading *in = ud;
    const struct pool_usage_query *query = in->query;
    struct phased_row row;
    bool hidden = false;
    in->parts = NULL;
    in->count = 0;
    if (query->caller != NULL &&
        pool_is_hidden(sql, query->caller, query->project, query->pool, &hidden, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (hidden) {
        return error_because(err, CAUSE_NO_POOL, STATUS_NOT_FOUND, "Storage pool not found");
    }
    if (phased_load(sql, &pool_kind, query->pool, &row, in->arena, err) != STATUS_OK ||
        pool_is_remote(sql, row.id, &in->is_shared, err) != STATUS_OK ||
        read_parts(sql, in, row.id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->count == 0 && query->member != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" is not created on this member",
                         query->pool);
    }
    return pool_users_load(sql, row.id, query->caller, in->arena, &in->users, err);
}

/* ---- the members ---- */

static void ask_for_space(const struct reading *in)
{
    struct agent_get_pool_resources_question *questions = arena_alloc(in->arena, (in->count + 1) * sizeof *questions);
    for (size_t i = 0; i < in->count; i++) {
        questions[i] =
            (struct agent_get_pool_resources_question){.member = in->parts[i].member, .request = in->parts[i].spec};
    }
    agent_get_pool_resources_each(to_agents(in->arena, SPACE_MS), questions, in->count);
    for (size_t i = 0; i < in->count; i++) {
        Covey__V1__StoragePoolResources *answer = questions[i].answer;
        Covey__V1__MemberPoolUsage *shown = in->parts[i].shown;
        if (answer == NULL || answer->space == NULL) {
            const bool explains = in->sees_all && !str_empty(questions[i].err.text);
            shown->error = arena_strdup(in->arena, explains ? questions[i].err.text : "The pool is not available");
            continue;
        }
        shown->used_bytes = answer->space->used;
        shown->total_bytes = answer->space->total;
        shown->full_in_seconds = answer->full_in_seconds;
    }
}

static Covey__V1__PoolUser *add_user(const struct part *part, const Covey__V1__PoolUser *user, struct arena *arena)
{
    Covey__V1__MemberPoolUsage *shown = part->shown;
    Covey__V1__PoolUser *copy = arena_memdup(arena, user, sizeof *user);
    shown->users = arena_grow(arena, shown->users, shown->n_users, sizeof(void *));
    shown->users[shown->n_users++] = copy;
    return copy;
}

static bool is_on(const struct reading *in, const struct pool_user *user, const struct part *part)
{
    return in->is_shared || user->member == part->member;
}

static void set_size(Covey__V1__PoolUser *user, const Covey__Internal__V1__VolumeSize *size)
{
    user->bytes = size->pool_bytes < 0 ? -1 : size->pool_bytes;
    user->age_seconds = size->age_seconds;
    user->shared = size->shared;
    user->measuring = size->measuring;
}

static void add_unknown_volume(const struct reading *in, const struct part *part,
                               const Covey__Internal__V1__VolumeSize *size)
{
    Covey__V1__PoolUser user = COVEY__V1__POOL_USER__INIT;
    const bool is_image = size->kind == KIND_IMAGE;
    if (in->sees_all && size->kind < VOLUME_FOLDERS) {
        user.type = is_image ? "image" : "other";
        user.name = is_image ? size->id : arena_printf(in->arena, "%s/%s", volumes__folder(size->kind), size->id);
        set_size(add_user(part, &user, in->arena), size);
    }
}

static void note_unmeasured(struct reading *in, const struct pool_user *user, Covey__V1__PoolUser *shown)
{
    const size_t at = in->unmeasured_count++;
    in->unmeasured = arena_grow(in->arena, in->unmeasured, at, sizeof(void *));
    in->originals = arena_grow(in->arena, in->originals, at, sizeof *in->originals);
    in->unmeasured[at] = shown;
    in->originals[at] = (struct wanted_size){.member = user->origin_member, .id = user->origin_id};
}

/* `sizes` is NULL if the member has not answered. */
static void add_users(struct reading *in, const struct part *part, const Covey__Internal__V1__VolumeSizes *sizes)
{
    const Covey__Internal__V1__VolumeSize **size_of = xcalloc(in->users.count + 1, sizeof(void *));
    for (size_t i = 0; sizes != NULL && i < sizes->n_volumes; i++) {
        const Covey__Internal__V1__VolumeSize *size = sizes->volumes[i];
        const struct pool_user *user = pool_users_find(&in->users, size->id, size->kind == KIND_IMAGE);
        if (user != NULL && size->kind == KIND_IMAGE) {
            set_size(add_user(part, &user->shown, in->arena), size);
        } else if (user != NULL && is_on(in, user, part)) {
            size_of[user - in->users.items] = size;
        } else {
            add_unknown_volume(in, part, size);
        }
    }
    for (size_t i = 0; i < in->users.count; i++) {
        const struct pool_user *user = &in->users.items[i];
        if (!is_on(in, user, part) || (user->is_optional && size_of[i] == NULL)) {
            continue;
        }
        Covey__V1__PoolUser *shown = add_user(part, &user->shown, in->arena);
        if (size_of[i] != NULL) {
            set_size(shown, size_of[i]);
        }
        shown->measuring = shown->measuring || (shown->bytes < 0 && sizes != NULL && sizes->measuring);
        if (shown->bytes < 0 && shown->measuring && user->origin_id != NULL) {
            note_unmeasured(in, user, shown);
        }
    }
    part->shown->shares_data = sizes != NULL && sizes->shares_data;
    free(size_of);
}

/* A member whose pool has failed is not asked again. */
static void ask_for_sizes(struct reading *in)
{
    struct space_agent_list_volume_sizes_question *questions =
        arena_alloc(in->arena, (in->count + 1) * sizeof *questions);
    size_t count = 0;
    for (size_t i = 0; i < in->count; i++) {
        Covey__Internal__V1__VolumeSizesRequest request = COVEY__INTERNAL__V1__VOLUME_SIZES_REQUEST__INIT;
        request.pools = &in->parts[i].spec;
        request.n_pools = 1;
        request.wait_ms = SIZES_WAIT_MS;
        if (str_empty(in->parts[i].shown->error)) {
            questions[count].member = in->parts[i].member;
            questions[count++].request = arena_memdup(in->arena, &request, sizeof request);
        }
    }
    space_agent_list_volume_sizes_each(to_agents(in->arena, SIZES_MS), questions, count);
    for (size_t i = 0, next = 0; i < in->count; i++) {
        add_users(in, &in->parts[i], str_empty(in->parts[i].shown->error) ? questions[next++].answer : NULL);
    }
}

/* Each update gives a replica a new volume, so a large one may never be measured. */
static void estimate_replicas(const struct reading *in)
{
    pool_sizes_ask(in->originals, in->unmeasured_count, SIZES_RECENT, in->arena);
    for (size_t i = 0; i < in->unmeasured_count; i++) {
        in->unmeasured[i]->bytes = in->originals[i].bytes;
        in->unmeasured[i]->age_seconds = in->originals[i].age_s;
        in->unmeasured[i]->estimated = in->originals[i].bytes >= 0;
    }
}

static int largest_first(const void *left, const void *right)
{
    const Covey__V1__PoolUser *a = *(Covey__V1__PoolUser *const *)left, *b = *(Covey__V1__PoolUser *const *)right;
    const char *const texts[][2] = {
        {a->project, b->project}, {a->name, b->name}, {a->snapshot, b->snapshot}, {a->type, b->type}};
    int order = (a->bytes < b->bytes) - (a->bytes > b->bytes);
    for (size_t i = 0; i < countof(texts) && order == 0; i++) {
        order = strcmp(texts[i][0], texts[i][1]);
    }
    return order;
}

int pool_usage_read(const struct pool_usage_query *query, struct arena *arena, Covey__V1__StoragePoolUsage **out,
                    struct error *err)
{
    struct reading in = {
        .query = query, .arena = arena, .sees_all = query->caller == NULL || rpc_views_server(query->caller)};
    *out = NULL;
    if (daemon_read(the_daemon, query->caller != NULL ? DB_LINEARIZABLE : DB_LOCAL, read_pool, &in, NULL, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (!query->only_users) {
        ask_for_space(&in);
    }
    ask_for_sizes(&in);
    estimate_replicas(&in);
    *out = arena_alloc(arena, sizeof **out);
    covey__v1__storage_pool_usage__init(*out);
    (*out)->members = arena_alloc(arena, (in.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.count; i++) {
        Covey__V1__MemberPoolUsage *shown = in.parts[i].shown;
        if (shown->n_users > 1) {
            qsort(shown->users, shown->n_users, sizeof(void *), largest_first);
        }
        (*out)->members[(*out)->n_members++] = shown;
    }
    return STATUS_OK;
}

static int get_storage_pool_usage(struct rpc_call *call, const Covey__V1__GetStoragePoolUsageRequest *request,
                                  Covey__V1__StoragePoolUsage **response, struct error *err, void *ud)
{
    struct pool_usage_query query = {.pool = request->name, .caller = rpc_caller(call), .project = request->project};
    if (target_resolve(the_daemon, request->target, &query.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool_usage_read(&query, rpc_arena(call), response, err);
}

void pool_usage_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_StorageUsage, GetStoragePoolUsage, get_storage_pool_usage)};
    rpc_bind("covey.v1.StorageUsage", bindings, countof(bindings), NULL);
}
