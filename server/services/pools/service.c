/* covey.v1.StoragePools: reading, changing keys, usage of the disk; create.c makes and removes. All handlers run on the leader, on worker threads. */
#include "hidden.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/strictness.h"
#include "sizes.h"
#include "usage.h"
#include "pools.h"

#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "proto/rpc/response_warnings.h"
#include "proto/rpc/roles.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/events/events.h"
#include "server/cluster/members.h"
#include "server/core/base/list_window.h"
#include "join.h"
#include "server/model/keys/spelling.h"
#include "server/model/storage/xfs_pools.h"
#include <stdlib.h>
#include <string.h>

struct lookup {
    struct arena *arena;
    struct list_window *window; /* of a list; may be NULL */
    const struct caller *caller;
    const char *project; /* see pool_is_hidden() */
    const char *name; /* NULL = all */
    uint64_t target;  /* 0 = the cluster's view of it */
    bool full;
    Covey__V1__StoragePool **pools;
    size_t count;
};

void pool_lifecycle(struct rpc_call *call, const char *action, const char *name)
{
    char *source = xasprintf("/1.0/storage-pools/%s", name);
    events_lifecycle(action, source, NULL, rpc_caller(call), NULL, NULL);
    free(source);
}

static int fill_locations(struct sql *sql, struct arena *arena, const struct phased_row *row, uint64_t target, Covey__V1__StoragePool *pool, struct error *err)
{
    int64_t state = row->state;
    int status = STATUS_OK;
    pool->locations = arena_alloc(arena, POOL_MEMBERS_MAX * sizeof *pool->locations);
    struct sql_stmt *s = sql_query(sql,
        "SELECT nodes.name, nodes.id, storage_pools_nodes.state FROM storage_pools_nodes JOIN nodes ON nodes.id = node_id WHERE storage_pool_id = ?1 ORDER BY nodes.name", "i",
        row->id);
    bool here = target == 0;
    while (status == STATUS_OK && sql_next(s)) {
        if (pool->n_locations == POOL_MEMBERS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d members", POOL_MEMBERS_MAX);
            break;
        }
        pool->locations[pool->n_locations++] = arena_strdup(arena, sql_text(s, 0));
        if ((uint64_t)sql_int(s, 1) == target) {
            here = true;
            state = sql_int(s, 2);
        }
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    pool->status = arena_strdup(arena, here ? phased_state_text(state) : "Unknown");
    return status == STATUS_OK ? done : status;
}

static char *pool_etag(const char *description, const struct settings *config, struct arena *arena)
{
    Covey__V1__StoragePool pool = COVEY__V1__STORAGE_POOL__INIT;
    pool.description = (char *)description;
    pool.config = settings_to_map(config, &covey__v1__storage_pool__config_entry__descriptor, &pool.n_config, arena);
    return etag_make(arena, &pool.base, "config,description");
}

static int fill_pool(struct sql *sql, struct lookup *in, const struct phased_row *row, Covey__V1__StoragePool *pool, struct error *err)
{
    struct settings config = {0};
    int status = fill_locations(sql, in->arena, row, in->target, pool, err);
    bool secret = !rpc_views_server(in->caller); /* keys may say where data is and how to get there */
    uint64_t member = in->target != 0 ? in->target : daemon_clustered(the_daemon) ? 0 : daemon_id(the_daemon);
    if (status == STATUS_OK && !secret) {
        status = phased_load_config(sql, &pool_kind, row->id, 0, &config, in->arena, err);
    }
    if (status == STATUS_OK && !secret && member != 0) {
        status = phased_load_config(sql, &pool_kind, row->id, (int64_t)member, &config, in->arena, err);
    }
    pool->config = settings_to_map(&config, &covey__v1__storage_pool__config_entry__descriptor, &pool->n_config, in->arena);
    pool->etag = pool_etag(row->description, &config, in->arena);
    return status == STATUS_OK ? pool_used_by(sql, row, (int64_t)in->target, in->caller, in->arena, &pool->used_by, &pool->n_used_by, err) : status;
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int status = STATUS_OK;
    in->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, driver, description, state FROM storage_pools WHERE (?1 IS NULL OR name = ?1) AND name >= ?2 ORDER BY name",
                                   "ss", in->name, list_window_from(in->window, LIST_START));
    while (status == STATUS_OK && sql_next(s)) {
        bool hidden = false;
        status = pool_is_hidden(sql, in->caller, in->project, sql_text(s, 1), &hidden, err);
        if (status != STATUS_OK || hidden) {
            continue;
        }
        if (!list_window_take(in->window, LIST_KEY(sql_text(s, 1)))) {
            break;
        }
        Covey__V1__StoragePool *pool = arena_alloc(in->arena, sizeof *pool);
        covey__v1__storage_pool__init(pool);
        pool->name = arena_strdup(in->arena, sql_text(s, 1));
        pool->driver = arena_strdup(in->arena, sql_text(s, 2));
        pool->description = arena_strdup(in->arena, sql_text(s, 3));
        struct phased_row row = {.id = sql_int(s, 0), .name = pool->name, .type = pool->driver, .description = pool->description, .state = sql_int(s, 4)};
        status = in->full ? fill_pool(sql, in, &row, pool, err) : STATUS_OK;
        in->pools = arena_grow(in->arena, in->pools, in->count, sizeof *in->pools);
        in->pools[in->count++] = pool;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int list_pools(struct rpc_call *call, const Covey__V1__ListStoragePoolsRequest *request, Covey__V1__ListStoragePoolsResponse **response, struct error *err, void *ud)
{
    struct lookup in = {.arena = rpc_arena(call), .caller = rpc_caller(call), .project = request->project, .full = request->recursion != 0, .window = list_window_of(call)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListStoragePoolsResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_storage_pools_response__init(out);
    if (in.full) {
        out->pools = in.pools;
        out->n_pools = in.count;
    }
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < in.count; i++) {
        out->urls[out->n_urls++] = url_format(in.arena, "/1.0/storage-pools/%s", in.pools[i]->name);
    }
    *response = out;
    return STATUS_OK;
}

static int get_pool(struct rpc_call *call, const Covey__V1__GetStoragePoolRequest *request, Covey__V1__StoragePool **response, struct error *err, void *ud)
{
    struct lookup in = {.arena = rpc_arena(call), .caller = rpc_caller(call), .project = request->project, .name = request->name, .full = true};
    if (target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return err->code;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, &in, NULL, err);
    if (status == STATUS_OK && in.count == 0) {
        status = error_because(err, CAUSE_NO_POOL, STATUS_NOT_FOUND, "Storage pool not found");
    }
    if (status == STATUS_OK) {
        *response = in.pools[0];
    }
    return status;
}

/* ---- update ---- */

struct update {
    const Covey__V1__UpdateStoragePoolRequest *request;
    struct arena *arena;
    uint64_t target;
    bool patch, has_config, has_description, strict;
    struct phased_row row;
    int64_t local_state;
    struct error down; /* a member is missing; found out before, since the transaction may not ask */
    struct error stale; /* the ETag did not match before the transaction, so the hosts were not changed */
    struct settings shared, local; /* as they are */
    struct effect {
        uint64_t member;
        Covey__Internal__V1__PoolSpec *spec; /* as it is to be */
    } *effects;
    size_t effect_count;
};

static const char *wanted(const struct update *in, const char *key, bool *given)
{
    for (size_t i = 0; i < in->request->n_config; i++) {
        if (strcmp(in->request->config[i]->key, key) == 0) {
            *given = true;
            return in->request->config[i]->value;
        }
    }
    *given = false;
    return "";
}

/* The member has not made its part yet, perhaps because it could not: its keys are open. */
static bool is_pending(const struct update *in, uint64_t member)
{
    return member != 0 ? in->local_state != PHASED_CREATED : in->row.state == PHASED_PENDING;
}

/* Where the pool's volumes are: hosts do not follow a change. */
static bool is_place(const char *key)
{
    const struct config_key *row = key_find(&pool_keys, NULL, key);
    return row != NULL && row->fixed;
}

/* What may be changed here, key by key (spec/api.md 9.3, last paragraph). */
static int check_keys(const struct update *in, uint64_t member, struct error *err)
{
    bool standalone = !daemon_clustered(the_daemon);
    for (size_t i = 0; i < in->request->n_config; i++) {
        const char *key = in->request->config[i]->key, *value = in->request->config[i]->value;
        bool local = pool_key_member(key), same = str_eq(settings_get(local ? &in->local : &in->shared, key), value);
        if (!same && (pool_key_check(in->row.type, key, value, err) != STATUS_OK || spelling_check_unit(NULL, key, value, err) != STATUS_OK)) { /* what an earlier version took stays */
            return err->code;
        }
        if (!same && in->strict && storage_key_check_effect(key, value, err) != STATUS_OK) {
            return err->code;
        }
        if (!same && str_prefix(key, "volatile.") && !is_pending(in, member)) {
            error_invalid(err, "config", "The server maintains \"%.128s\", so it cannot be changed", key);
            return error_hint(err, "leave that key out");
        }
        if (!same && str_empty(value) && str_eq(key, "nfs.host")) {
            return error_invalid(err, "config.nfs.host", "An nfs pool needs the key nfs.host");
        }
        if (!same && !str_empty(value) && str_eq(key, "size") && str_eq(in->row.type, "dir") && in->row.state != PHASED_PENDING && settings_get(&in->shared, POOL_FILE_SYSTEM) == NULL) {
            return error_invalid(err, "config.size", POOL_SIZE_NEEDS_XFS);
        }
        if (!same && str_eq(key, POOL_FILE_SYSTEM)) {
            return error_invalid(err, "config." POOL_FILE_SYSTEM, POOL_FILE_SYSTEM " can only be set when the pool is created");
        }
        if (local && member == 0) {
            error_invalid(err, "config", "Config key \"%s\" is cluster member specific", key);
            return error_hint_shell(err, "name the member[ with --target MEMBER]");
        }
        if (!local && !standalone && member != 0 && !same) {
            return error_invalid(err, "config", "Config key \"%s\" may not be used as cluster member specific key", key);
        }
        if (!same && !is_pending(in, member) && is_place(key)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Pool source cannot be changed when not in pending state");
        }
    }
    return STATUS_OK;
}

/* PUT removes what is not named; source and volatile keys are the server's to keep. */
static int store_level(struct sql *sql, const struct update *in, uint64_t member, struct error *err)
{
    const struct settings *now = member != 0 ? &in->local : &in->shared;
    int status = STATUS_OK;
    for (size_t i = 0; i < now->count && !in->patch && status == STATUS_OK; i++) {
        bool given, kept = !is_pending(in, member) && (is_place(now->items[i].key) || str_eq(now->items[i].key, "nfs.host") || str_prefix(now->items[i].key, "volatile."));
        wanted(in, now->items[i].key, &given);
        status = given || kept ? STATUS_OK : phased_store_key(sql, &pool_kind, in->row.id, (int64_t)member, now->items[i].key, NULL, err);
    }
    for (size_t i = 0; i < in->request->n_config && status == STATUS_OK; i++) {
        const char *key = in->request->config[i]->key, *value = in->request->config[i]->value;
        if (pool_key_member(key) == (member != 0) && !str_eq(settings_get(now, key), value)) {
            status = phased_store_key(sql, &pool_kind, in->row.id, (int64_t)member, key, value, err);
        }
    }
    return status;
}

/* The member whose own keys are meant; 0 = only the cluster's. */
static uint64_t member_of(const struct update *in)
{
    return in->target != 0 ? in->target : daemon_clustered(the_daemon) ? 0 : daemon_id(the_daemon);
}

static int check_match(const struct update *in, struct error *err)
{
    if (str_empty(in->request->if_match)) {
        return STATUS_OK;
    }
    struct settings config = {0};
    settings_overlay(&config, &in->shared, in->arena);
    settings_overlay(&config, &in->local, in->arena);
    return etag_check(in->request->if_match, pool_etag(in->row.description, &config, in->arena), err);
}

/* Loads the pool and judges the request. */
static int update_check(struct sql *sql, struct update *in, struct error *err)
{
    uint64_t member = member_of(in);
    in->shared = in->local = (struct settings){0};
    int status = phased_load(sql, &pool_kind, in->request->name, &in->row, in->arena, err);
    if (status == STATUS_OK && in->target == 0 && in->row.state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot update storage pool global config when not in created state");
    }
    if (status == STATUS_OK && in->target == 0 && in->down.code != STATUS_OK) {
        *err = in->down;
        return err->code;
    }
    status = status == STATUS_OK ? phased_load_config(sql, &pool_kind, in->row.id, 0, &in->shared, in->arena, err) : status;
    if (status == STATUS_OK && member != 0) {
        status = sql_get_int(sql, &in->local_state, err, "SELECT state FROM storage_pools_nodes WHERE storage_pool_id = ?1 AND node_id = ?2", "ii", in->row.id, member);
        if (status == STATUS_NOT_FOUND) {
            return error_set(err, STATUS_NOT_FOUND, "Storage pool is not defined on this member");
        }
        status = status == STATUS_OK ? phased_load_config(sql, &pool_kind, in->row.id, (int64_t)member, &in->local, in->arena, err) : status;
    }
    if (status != STATUS_OK || check_match(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->has_config ? check_keys(in, member, err) : STATUS_OK;
}

static void add_settings(struct settings *to, const struct settings *from, struct arena *arena)
{
    for (size_t i = 0; i < from->count; i++) {
        settings_set(to, from->items[i].key, from->items[i].value, arena);
    }
}

/* What the hosts are to do before the keys are stored: the whole new configuration for each member where a key with an effect changes. */
static int read_effects(struct sql *sql, void *ud, struct error *err)
{
    static const char *const effective[] = {"size", "btrfs.mount_options", "zfs.export"};
    struct update *in = ud;
    in->effects = NULL;
    in->effect_count = 0;
    if (update_check(sql, in, err) != STATUS_OK || !in->has_config) {
        return err->code;
    }
    struct settings shared = {0}, local = {0};
    bool changed = false;
    add_settings(&shared, &in->shared, in->arena);
    add_settings(&local, &in->local, in->arena);
    for (size_t i = 0; i < sizeof effective / sizeof *effective; i++) {
        bool given, own = pool_key_member(effective[i]);
        const char *value = wanted(in, effective[i], &given);
        if ((own ? member_of(in) == 0 : in->target != 0) || (!given && in->patch)) {
            continue;
        }
        changed = changed || !str_eq(settings_get(own ? &in->local : &in->shared, effective[i]), str_empty(value) ? NULL : value);
        settings_set(own ? &local : &shared, effective[i], value, in->arena);
    }
    uint64_t only = member_of(in);
    struct sql_stmt *s = sql_query(sql, "SELECT node_id FROM storage_pools_nodes WHERE storage_pool_id = ?1 AND state = ?2 AND (?3 = 0 OR node_id = ?3)", "iii",
        in->row.id, (int64_t)PHASED_CREATED, (int64_t)only);
    while (changed && sql_next(s)) {
        in->effects = arena_grow(in->arena, in->effects, in->effect_count, sizeof *in->effects);
        in->effects[in->effect_count++] = (struct effect){.member = (uint64_t)sql_int(s, 0)};
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < in->effect_count && status == STATUS_OK; i++) {
        struct settings config = {0};
        status = only != 0 ? STATUS_OK : phased_load_config(sql, &pool_kind, in->row.id, (int64_t)in->effects[i].member, &config, in->arena, err);
        add_settings(&config, &shared, in->arena);
        add_settings(&config, &local, in->arena);
        in->effects[i].spec = pool_spec(&in->row, &config, in->arena);
    }
    return status;
}

/* A member that has just died would otherwise stop the change after others have applied it. */
static int require_answers(const struct update *in, struct error *err)
{
    struct agent_question *questions = arena_alloc(in->arena, in->effect_count * sizeof *questions);
    for (size_t i = 0; i < in->effect_count; i++) {
        questions[i] = (struct agent_question){.member = in->effects[i].member, .request = &in->effects[i].spec->base};
    }
    agent_ask_each(questions, in->effect_count, "GetPoolResources", 0, in->arena);
    for (size_t i = 0; i < in->effect_count; i++) {
        const struct error *failure = &questions[i].err;
        if (failure->code == STATUS_UNAVAILABLE || failure->code == STATUS_DEADLINE_EXCEEDED) {
            *err = *failure;
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int put_in_force(struct rpc_call *call, struct update *in, struct error *err)
{
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_effects, in, NULL, err);
    if (status == STATUS_ABORTED && err->cause == CAUSE_ETAG) { /* only the transaction knows a repeated request */
        in->stale = *err;
        return STATUS_OK;
    }
    if (status == STATUS_OK && in->effect_count > 1) {
        status = require_answers(in, err);
    }
    for (size_t i = 0; i < in->effect_count && status == STATUS_OK; i++) {
        ProtobufCMessage *response = NULL;
        status = agent_call(the_daemon, in->effects[i].member, "UpdatePool", &in->effects[i].spec->base, &response, in->arena, POOL_AGENT_TIMEOUT_MS, err);
        rpc_relay_warnings(call, response);
    }
    return status;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update *in = ud;
    uint64_t member = member_of(in);
    if (in->stale.code != STATUS_OK) {
        *err = in->stale;
        return (int)err->code;
    }
    int status = update_check(sql, in, err);
    if (status == STATUS_OK && in->has_config) {
        status = in->target == 0 ? store_level(sql, in, 0, err) : status;
        status = status == STATUS_OK && member != 0 ? store_level(sql, in, member, err) : status;
    }
    if (status == STATUS_OK && in->has_description && in->target == 0) {
        status = sql_exec(sql, err, "UPDATE storage_pools SET description = ?2 WHERE id = ?1 AND description <> ?2", "is", in->row.id, in->request->description);
    }
    return status;
}

static void updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct update *in = ud;
    pool_lifecycle(call, "storage-pool-updated", in->request->name);
}

int pool_update(struct rpc_call *call, const Covey__V1__UpdateStoragePoolRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct update in = {.request = request, .arena = rpc_arena(call), .patch = request->update_mask != NULL, .has_config = mask_has(request->update_mask, "config"),
        .has_description = mask_has(request->update_mask, "description"), .strict = call_is_strict(call)};
    if (target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return err->code;
    }
    members_all_up(&in.down);
    static const struct change_kind change = {.step = "update", .write = update_write, .tell = updated, .then = view_propagated, .then_blocks = true};
    int status = put_in_force(call, &in, err);
    return status == STATUS_OK ? change_start(call, &change, &in, sizeof in, err) : status;
}

/* ---- resources ---- */

struct usage {
    struct arena *arena;
    const struct caller *caller;
    const char *project;
    const char *name;
    uint64_t member;
    struct phased_row row;
    Covey__Internal__V1__PoolSpec *spec;
};

static int read_usage(struct sql *sql, void *ud, struct error *err)
{
    struct usage *in = ud;
    int64_t state = PHASED_PENDING;
    bool hidden = false;
    if (pool_is_hidden(sql, in->caller, in->project, in->name, &hidden, err) != STATUS_OK) {
        return err->code;
    }
    if (hidden) {
        return error_because(err, CAUSE_NO_POOL, STATUS_NOT_FOUND, "Storage pool not found");
    }
    int status = phased_load(sql, &pool_kind, in->name, &in->row, in->arena, err);
    if (status == STATUS_OK) {
        status = sql_get_int(sql, &state, err, "SELECT state FROM storage_pools_nodes WHERE storage_pool_id = ?1 AND node_id = ?2", "ii", in->row.id, in->member);
    }
    if ((status == STATUS_NOT_FOUND && in->row.id != 0) || (status == STATUS_OK && state != PHASED_CREATED)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" is not created on this member", in->name);
    }
    return status == STATUS_OK ? pool_spec_load(sql, &in->row, (int64_t)in->member, &in->spec, in->arena, err) : status;
}

static int get_resources(struct rpc_call *call, const Covey__V1__GetStoragePoolResourcesRequest *request, Covey__V1__StoragePoolResources **response, struct error *err, void *ud)
{
    struct usage in = {.arena = rpc_arena(call), .caller = rpc_caller(call), .project = request->project, .name = request->name};
    if (target_resolve(the_daemon, request->target, &in.member, err) != STATUS_OK) {
        return err->code;
    }
    in.member = in.member != 0 ? in.member : member_asked(call);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_usage, &in, NULL, err);
    ProtobufCMessage *answer = NULL;
    if (status == STATUS_OK) {
        status = agent_call(the_daemon, in.member, "GetPoolResources", &in.spec->base, &answer, in.arena, 0, err);
    }
    *response = (Covey__V1__StoragePoolResources *)answer;
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_StoragePools, ListStoragePools, list_pools),
    RPC_METHOD(Api_StoragePools, GetStoragePool, get_pool),
    RPC_METHOD(Api_StoragePools, CreateStoragePool, pool_create),
    RPC_METHOD(Api_StoragePools, UpdateStoragePool, pool_update),
    RPC_METHOD(Api_StoragePools, DeleteStoragePool, pool_delete),
    RPC_METHOD(Api_StoragePools, GetStoragePoolResources, get_resources),
};

static const struct rpc_binding member_bindings[] = {RPC_METHOD(Api_Cluster, GetMemberState, member_load)};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.StoragePools", bindings, sizeof bindings / sizeof *bindings, NULL);
    pool_usage_bind();
    rpc_bind("covey.v1.Cluster", member_bindings, sizeof member_bindings / sizeof *member_bindings, NULL);
}

const struct noun pools_noun = {.bind = bind, .joining = &pools_joining};
