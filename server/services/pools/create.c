/* Making and removing storage pools: what server/services/phased needs to know of them. On the leader, on worker threads. */
#include "pools.h"
#include "remote.h"

#include "server/cluster/members.h"
#include <string.h>

static ProtobufCMessage *spec(const struct phased_row *row, const struct settings *config, struct arena *arena)
{
    return &pool_spec(row, config, arena)->base;
}

static int make(struct phased_task *task, struct settings *found, struct arena *arena, struct error *err)
{
    ProtobufCMessage *response = NULL;
    pool_spec_tell_member((Covey__Internal__V1__PoolSpec *)task->spec, task->member, arena);
    int status =
        agent_call(the_daemon, task->member, "CreatePool", task->spec, &response, arena, POOL_AGENT_TIMEOUT_MS, err);
    if (status == STATUS_OK) {
        const Covey__Internal__V1__PoolResponse *made = (const Covey__Internal__V1__PoolResponse *)response;
        settings_from_map(found, made->config, made->n_config, arena);
    }
    return status;
}

static int unmake(struct phased_task *task, struct arena *arena, struct error *err)
{
    ProtobufCMessage *response = NULL;
    int status =
        agent_call(the_daemon, task->member, "DeletePool", task->spec, &response, arena, POOL_AGENT_TIMEOUT_MS, err);
    bool refused =
        status == STATUS_FAILED_PRECONDITION || status == STATUS_INVALID_ARGUMENT || status == STATUS_UNIMPLEMENTED;
    if (!task->made && refused) { /* never made there, and its host could not have: e.g. a driver that it lacks */
        log_info("pool.unmake", "member=%s text=\"%s\"", task->name, err->text);
        return STATUS_OK;
    }
    return status;
}

const struct phased_kind pool_kind = {
    .title = "Storage pool",
    .what = "storage pool",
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
    .spec = spec,
    .make = make,
    .unmake = unmake,
    .unused = pool_unused_check,
};

static void created(struct rpc_call *call, const char *name)
{
    pool_lifecycle(call, "storage-pool-created", name);
}

static void deleted(struct rpc_call *call, const char *name)
{
    pool_lifecycle(call, "storage-pool-deleted", name);
}

struct owner {
    const char *pool;
    struct arena *arena;
    const char *id;
};

static int read_owner(struct sql *sql, void *ud, struct error *err)
{
    struct owner *in = ud;
    struct phased_row row = {0};
    struct settings config = {0};
    int status = phased_load(sql, &pool_kind, in->pool, &row, in->arena, err);
    status = status == STATUS_OK ? phased_load_config(sql, &pool_kind, row.id, 0, &config, in->arena, err) : status;
    in->id = settings_get(&config, POOL_CEPH_ID);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

/* By this id its members know their OSD pool. It stays when a broken creation goes on. */
static int add_owner(struct phased_request *in, struct arena *arena, struct error *err)
{
    struct owner owner = {in->name, arena, NULL};
    char id[37];
    uuid_new(id);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_owner, &owner, NULL, err);
    settings_set(&in->shared, POOL_CEPH_ID, owner.id != NULL ? owner.id : id, arena);
    return status;
}

int pool_create(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err,
                void *ud)
{
    const Covey__V1__CreateStoragePoolRequest *request = (const Covey__V1__CreateStoragePoolRequest *)message;
    struct arena *arena = rpc_arena(call);
    struct phased_request in = {.kind = &pool_kind,
                                .name = request->name,
                                .type = request->driver,
                                .description = request->description,
                                .target_name = request->target,
                                .tell = created};
    if (pool_name_check(request->name, err) != STATUS_OK || pool_driver_check(request->driver, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return err->code;
    }
    for (size_t i = 0; i < request->n_config; i++) {
        const char *key = request->config[i]->key, *value = request->config[i]->value;
        if (pool_key_check(request->driver, key, value, err) != STATUS_OK) {
            return err->code;
        }
        settings_set(pool_key_member(key) ? &in.local : &in.shared, key, value, arena);
    }
    const char *source = settings_get(&in.local, "source");
    if (source != NULL) {
        settings_set(&in.local, "volatile.initial_source", source, arena);
    }
    if (pool_driver_remote(request->driver) && in.target == 0 && add_owner(&in, arena, err) != STATUS_OK) {
        return err->code;
    }
    int status = phased_create(call, &in, err);
    if (status == STATUS_OK && in.target == 0) {
        view_propagate(the_daemon); /* joiners are asked for its keys from now on */
    }
    return status;
}

static void gone(void)
{
    view_propagate(the_daemon);
}

int pool_delete(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err,
                void *ud)
{
    const struct phased_request in = {.kind = &pool_kind,
                                      .name = ((const Covey__V1__DeleteStoragePoolRequest *)message)->name,
                                      .tell = deleted,
                                      .gone = gone};
    return phased_delete(call, &in, err);
}
