/* Creates and deletes storage pools, through the two-phase mechanism of server/services/phased. Runs on worker
 * threads of the leader. */
#include "pools.h"
#include "proto/rpc/refusal.h"
#include "remote.h"
#include "server/core/base/strictness.h"
#include "server/model/sql_values.h"
#include "size_limits.h"

#include "proto/rpc/response_warnings.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/keys/spelling.h"
#include "server/model/storage/nfs_rules.h"
#include "server/model/storage/xfs_pools.h"
#include <string.h>

static ProtobufCMessage *build_spec(const struct phased_row *row, const struct settings *config, struct arena *arena)
{
    return &pool_spec(row, config, arena)->base;
}

static int create_on_member(struct phased_task *task, struct settings *found, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__PoolResponse *made = NULL;
    Covey__Internal__V1__PoolSpec *spec = (Covey__Internal__V1__PoolSpec *)task->spec;
    pool_spec_tell_member(spec, task->member, arena);
    int status = agent_create_pool(to_agent(task->member, arena, POOL_AGENT_TIMEOUT_MS), spec, &made, err);
    if (status == STATUS_OK) {
        settings_from_map(found, made->config, made->n_config, arena);
        rpc_relay_warnings(task->call, &made->base);
        status = size_limits_record(spec->name, task->member, made->ignores_sizes, err);
    }
    return status;
}

static int delete_on_member(struct phased_task *task, struct arena *arena, struct error *err)
{
    const Covey__Internal__V1__PoolSpec *spec = (const Covey__Internal__V1__PoolSpec *)task->spec;
    int status = agent_delete_pool(to_agent(task->member, arena, POOL_AGENT_TIMEOUT_MS), spec, NULL, err);
    bool refused =
        status == STATUS_FAILED_PRECONDITION || status == STATUS_INVALID_ARGUMENT || status == STATUS_UNIMPLEMENTED;
    if (!task->made && refused) { /* the pool cannot exist there, for example without the driver */
        log_info("pool.unmake", "member=%s text=\"%s\"", task->name, err->text);
        return STATUS_OK;
    }
    return status;
}

const struct phased_kind pool_kind = {
    .title = "Storage pool",
    .what = "storage pool",
    .missing = CAUSE_NO_POOL,
    .pending = "Pool",
    .defined = "The storage pool already defined",
    .type_word = "driver",
    .table = "storage_pools",
    .reference = "storage_pool_id",
    .type_column = "driver",
    .crash = "pool",
    .max = POOLS_MAX,
    .keys_max = POOL_KEYS_MAX,
    .key_member = pool_key_member,
    .spec = build_spec,
    .make = create_on_member,
    .unmake = delete_on_member,
    .unused = pool_unused_check,
};

static void emit_created(struct rpc_call *call, const char *name)
{
    pool_lifecycle(call, "storage-pool-created", name);
}

static void emit_deleted(struct rpc_call *call, const char *name)
{
    pool_lifecycle(call, "storage-pool-deleted", name);
}

static const char *owner_id_key(const char *driver)
{
    return str_eq(driver, "nfs") ? "volatile.nfs.id" : POOL_CEPH_ID;
}

struct owner_id_lookup {
    const char *pool, *key;
    struct arena *arena;
    const char *id;
};

static int read_owner_id(struct sql *sql, void *ud, struct error *err)
{
    struct owner_id_lookup *in = ud;
    struct phased_row row = {0};
    struct settings config = {0};
    int status = phased_load(sql, &pool_kind, in->pool, &row, in->arena, err);
    if (status == STATUS_OK) {
        status = phased_load_config(sql, &pool_kind, row.id, 0, &config, in->arena, err);
    }
    in->id = settings_get(&config, in->key);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

/* Members recognize their OSD pool or their directory by this ID. A failed creation that is resumed keeps it. */
static int add_owner_id(struct phased_request *in, struct arena *arena, struct error *err)
{
    struct owner_id_lookup owner = {in->name, owner_id_key(in->type), arena, NULL};
    char id[37];
    uuid_new(id);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_owner_id, &owner, NULL, err);
    settings_set(&in->shared, owner.key, owner.id != NULL ? owner.id : id, arena);
    return status;
}

/* All members mount the same export, so an nfs pool has no keys of a member. */
static int convert_nfs_source(struct phased_request *in, struct arena *arena, struct error *err)
{
    const char *source = settings_get(&in->local, "source"), *host = NULL, *path = NULL;
    if (source == NULL) {
        return STATUS_OK;
    }
    if (in->target != 0 && daemon_clustered(the_daemon)) {
        error_invalid(err, "config.source", "An nfs pool has one source for all members");
        return error_hint_shell(err, ": leave out --target");
    }
    if (!nfs_source_split(source, arena, &host, &path) || settings_get(&in->shared, "nfs.host") != NULL ||
        settings_get(&in->shared, "nfs.path") != NULL) {
        return error_invalid(err, "config.source", "Give either source=HOST:/PATH, or nfs.host and nfs.path");
    }
    if (pool_key_check("nfs", "nfs.host", host, err) != STATUS_OK ||
        pool_key_check("nfs", "nfs.path", path, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->local = (struct settings){0};
    settings_set(&in->shared, "nfs.host", host, arena);
    settings_set(&in->shared, "nfs.path", path, arena);
    return STATUS_OK;
}

/* A creation that is resumed has its keys already. */
static int prepare_nfs(struct phased_request *in, struct arena *arena, struct error *err)
{
    if (convert_nfs_source(in, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->needs_no_first_phase = true;
    struct owner_id_lookup resumed = {in->name, owner_id_key(in->type), arena, NULL};
    if (in->target != 0 ||
        (settings_get(&in->shared, "nfs.host") != NULL && settings_get(&in->shared, "nfs.path") != NULL)) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_owner_id, &resumed, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return resumed.id != NULL
               ? STATUS_OK
               : error_invalid(err, "config", "An nfs pool needs source=HOST:/PATH, or nfs.host and nfs.path");
}

/* Checks a request for a dir pool that does not name a file system. The members' sizes are stored before the request
 * that completes the pool, so only that one can be refused. */
static int check_ignored_size(struct sql *sql, void *ud, struct error *err)
{
    const struct phased_request *in = ud;
    int64_t is_ignored = 0;
    if (sql_get_int(sql, &is_ignored, err,
                    "SELECT (?3 OR coalesce(max(key = 'size' AND state <> " SQL_PHASED_CREATED "), 0)) >"
                    " coalesce(max(key = ?2), 0) FROM storage_pools_config JOIN storage_pools p"
                    " ON p.id = storage_pool_id WHERE name = ?1 AND value <> ''",
                    "ssi", in->name, POOL_FILE_SYSTEM,
                    (int64_t)!str_empty(settings_get(&in->local, "size"))) != STATUS_OK) {
        return (int)err->code;
    }
    return is_ignored != 0 ? error_invalid(err, "config.size", POOL_SIZE_NEEDS_XFS) : STATUS_OK;
}

int pool_create(struct rpc_call *call, const Covey__V1__CreateStoragePoolRequest *request, Covey__V1__Empty **response,
                struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct phased_request in = {.kind = &pool_kind,
                                .name = request->name,
                                .type = request->driver,
                                .description = request->description,
                                .target_name = request->target,
                                .tell = emit_created};
    if (pool_name_check(request->name, err) != STATUS_OK || pool_driver_check(request->driver, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return err->code;
    }
    for (size_t i = 0; i < request->n_config; i++) {
        const char *key = request->config[i]->key, *value = request->config[i]->value;
        if (pool_key_check(request->driver, key, value, err) != STATUS_OK ||
            spelling_check_unit(NULL, key, value, err) != STATUS_OK ||
            (call_is_strict(call) && storage_key_check_effect(key, value, err) != STATUS_OK)) {
            return err->code;
        }
        settings_set(pool_key_member(key) ? &in.local : &in.shared, key, value, arena);
    }
    if (str_eq(request->driver, "nfs") && !request->recreate && prepare_nfs(&in, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(request->driver, "dir")) {
        in.needs_no_first_phase = !str_empty(settings_get(&in.shared, POOL_FILE_SYSTEM));
        const bool is_complete = request->recreate || in.target == 0 || !daemon_clustered(the_daemon);
        if (is_complete && !in.needs_no_first_phase &&
            daemon_read(the_daemon, DB_LINEARIZABLE, check_ignored_size, &in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const char *source = settings_get(&in.local, "source");
    if (source != NULL) {
        settings_set(&in.local, "volatile.initial_source", source, arena);
    }
    if (request->recreate) {
        return pool_recreate(call, &in, err);
    }
    if (pool_driver_remote(request->driver) && in.target == 0 && add_owner_id(&in, arena, err) != STATUS_OK) {
        return err->code;
    }
    int status = phased_create(call, &in, err);
    if (status == STATUS_OK && in.target == 0) {
        view_propagate(the_daemon); /* joining servers must now give its member keys */
    }
    return status;
}

static void propagate_deletion(const char *name)
{
    view_propagate(the_daemon);
}

static void (*empty_pool)(int64_t pool);

void pools_emptied_by(void (*fn)(int64_t pool))
{
    empty_pool = fn;
}

int pool_delete(struct rpc_call *call, const Covey__V1__DeleteStoragePoolRequest *request, Covey__V1__Empty **response,
                struct error *err, void *ud)
{
    const struct phased_request in = {.kind = &pool_kind,
                                      .name = request->name,
                                      .tell = emit_deleted,
                                      .empty = empty_pool,
                                      .gone = propagate_deletion};
    return phased_delete(call, &in, err);
}
