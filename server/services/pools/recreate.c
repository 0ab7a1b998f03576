/* Creates one member's part of a pool again, after the loss of its disk. Nothing is deleted on the host, and instances
 * and volumes keep their rows, so a disk that was only unmounted loses no data. Runs on a worker of the leader. */
#include "pools.h"
#include "remote.h"

#include "proto/rpc/refusal.h"
#include "proto/rpc/response_warnings.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/rehearsal.h"
#include "server/core/warnings/warnings.h"
#include "server/model/sql_values.h"
#include "server/model/storage/mirror_source.h"
#include <inttypes.h>
#include <string.h>

struct recreation {
    const struct phased_request *request;
    struct arena *arena;
    uint64_t member;
    struct phased_row row;
    struct settings shared, former; /* `former` has the member's own keys */
    struct settings wanted;         /* the member's new keys */
    struct settings chosen;         /* the keys that the host has chosen */
    int64_t instances, volumes;     /* which were on the lost disk */
};

static pool_loss_fn *forget_copies;

void pools_on_loss(pool_loss_fn *forget)
{
    forget_copies = forget;
}

static int check_request(const struct phased_request *request, struct error *err)
{
    if (request->target == 0 && daemon_clustered(the_daemon)) {
        error_invalid(err, "target", "Name the member whose disk is lost");
        return error_hint_shell(err, " with --target");
    }
    if (pool_driver_remote(request->type)) {
        return error_invalid(err, "recreate", "A pool with the driver %s is on no member's own disk", request->type);
    }
    if (request->shared.count > 0) {
        return error_invalid(err, "config", "Config key \"%.200s\" may not be used as member-specific key",
                             request->shared.items[0].key);
    }
    if (!str_empty(request->description)) {
        return error_invalid(err, "description", "A pool that is created again keeps its description");
    }
    return rehearsal_active() ? error_invalid(err, "recreate", "Creating a pool again has no dry run") : STATUS_OK;
}

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct recreation *in = ud;
    const int64_t member = (int64_t)in->member;
    int64_t parts = 0;
    in->shared = in->former = (struct settings){0};
    if (phased_load(sql, &pool_kind, in->request->name, &in->row, in->arena, err) != STATUS_OK ||
        phased_type_check(&pool_kind, in->request->type, in->row.type, err) != STATUS_OK ||
        sql_get_int(sql, &parts, err,
                    "SELECT count(*) FROM storage_pools_nodes WHERE storage_pool_id = ?1 AND node_id = ?2"
                    " AND state = " SQL_PHASED_CREATED,
                    "ii", in->row.id, member) != STATUS_OK) {
        return (int)err->code;
    }
    if (parts == 0 || in->row.state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" has not been created yet", in->row.name);
    }
    if (phased_load_config(sql, &pool_kind, in->row.id, 0, &in->shared, in->arena, err) != STATUS_OK ||
        phased_load_config(sql, &pool_kind, in->row.id, member, &in->former, in->arena, err) != STATUS_OK ||
        sql_get_int(sql, &in->instances, err,
                    "SELECT count(*) FROM instances WHERE storage_pool_id = ?1 AND node_id = ?2", "ii", in->row.id,
                    member) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, &in->volumes, err,
                       "SELECT count(*) FROM storage_volumes WHERE storage_pool_id = ?1 AND node_id = ?2"
                       " AND type = " SQL_VOLUME_CUSTOM,
                       "ii", in->row.id, member);
}

static bool names_disks(const char *source)
{
    return source != NULL && (str_prefix(source, "/dev/") || source_is_mirror(source));
}

/* The former source is no default, because the name of a device may now be that of another disk. */
static int check_source(const struct recreation *in, struct error *err)
{
    const char *former = settings_get(&in->former, "volatile.initial_source");
    const char *source = settings_get(&in->request->local, "source");
    const bool wants_loop_file = str_empty(source) && !str_empty(settings_get(&in->request->local, "size"));
    /* The host would mount the device through its link to the former directory. */
    if (!str_empty(former) && !names_disks(former) && (names_disks(source) || wants_loop_file) &&
        str_eq(in->row.type, "btrfs") && former[0] == '/') {
        return error_invalid(err, "config", "The pool was in a directory, so mount the new disk and name a directory");
    }
    if (str_empty(former) || !str_empty(source) || wants_loop_file) {
        return STATUS_OK;
    }
    return error_invalid(err, "config", "Name the new disk with the key \"source\"; the former one was \"%.200s\"",
                         former);
}

/* Returns "fast-2" after any other name, and "fast-3" after that. */
static const char *next_name(const char *pool, const char *former, struct arena *arena)
{
    const char *prefix = arena_printf(arena, "%s-", pool);
    int64_t number = 1;
    if (former != NULL && str_prefix(former, prefix)) {
        (void)parse_i64(former + strlen(prefix), 1, INT32_MAX, &number); /* a failure leaves it unchanged */
    }
    return arena_printf(arena, "%s%" PRId64, prefix, number + 1);
}

/* A volume group or ZFS pool that covey creates gets a new name. With the former one, the host would reuse what is left
 * of the lost disk, and could not tell the two apart if that disk came back. */
static int choose_keys(struct recreation *in, struct error *err)
{
    const struct settings *given = &in->request->local;
    for (size_t i = 0; i < given->count; i++) {
        settings_set(&in->wanted, given->items[i].key, given->items[i].value, in->arena);
    }
    const bool is_lvm = str_eq(in->row.type, "lvm");
    const char *source = settings_get(given, "source"), *key = is_lvm ? "lvm.vg_name" : "zfs.pool_name";
    const bool creates = str_empty(source) || source[0] == '/' || source_is_mirror(source);
    if (!creates || (!is_lvm && !str_eq(in->row.type, "zfs"))) {
        return STATUS_OK;
    }
    const char *former = settings_get(&in->former, key), *name = settings_get(given, key);
    if (str_empty(name)) {
        settings_set(&in->wanted, key, next_name(in->row.name, former, in->arena), in->arena);
    } else if (str_eq(name, former)) {
        return error_invalid(err, "config", "%s must differ from the name on the lost disk, \"%s\"", key, former);
    }
    return STATUS_OK;
}

static Covey__Internal__V1__PoolSpec *spec_with(const struct recreation *in, const struct settings *own)
{
    struct settings config = {0};
    for (size_t i = 0; i < in->shared.count; i++) {
        settings_set(&config, in->shared.items[i].key, in->shared.items[i].value, in->arena);
    }
    for (size_t i = 0; i < own->count; i++) {
        settings_set(&config, own->items[i].key, own->items[i].value, in->arena);
    }
    return pool_spec(&in->row, &config, in->arena);
}

/* Only the host's own refusal shows that the pool is missing. */
static int check_lost(const struct recreation *in, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = agent_get_pool_resources(to_agent(in->member, in->arena, POOL_AGENT_TIMEOUT_MS),
                                                spec_with(in, &in->former), NULL, &why);
    if (status == STATUS_FAILED_PRECONDITION) {
        return STATUS_OK;
    }
    if (status == STATUS_OK) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage pool \"%s\" is available on this member, so it is not created again", in->row.name);
    }
    *err = why;
    return error_prefix(err, "Failed to check whether the pool is lost");
}

/* With `removes`, it removes these keys instead. */
static int store_keys(struct sql *sql, const struct recreation *in, const struct settings *keys, bool removes,
                      struct error *err)
{
    for (size_t i = 0; i < keys->count; i++) {
        const struct setting *key = &keys->items[i];
        if (pool_key_member(key->key) && phased_store_key(sql, &pool_kind, in->row.id, (int64_t)in->member, key->key,
                                                          removes ? NULL : key->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const char *describe_loss(const struct recreation *in)
{
    return arena_printf(in->arena,
                        "The data of %" PRId64 " instance%s and %" PRId64 " custom volume%s was on the lost disk.",
                        in->instances, in->instances == 1 ? "" : "s", in->volumes, in->volumes == 1 ? "" : "s");
}

/* The pool is available again, so no check would notice the stopped instances and the volumes without data. */
static int report_loss(struct sql *sql, const struct recreation *in, struct error *err)
{
    if (in->instances + in->volumes == 0) {
        return STATUS_OK;
    }
    const struct condition pool = {.object = CONDITION_POOL, .name = in->row.name};
    const struct warning warning = {.kind = WARNING_DISK_LOST,
                                    .member = in->member,
                                    .entity_url = condition_url(&pool, in->arena),
                                    .message = describe_loss(in)};
    /* The acknowledgement of an earlier loss does not cover this one. */
    if (warning_resolve(sql, &warning, time_unix_ns(), err) != STATUS_OK) {
        return (int)err->code;
    }
    return warning_raise(sql, &warning, time_unix_ns(), err);
}

static int write_recreated(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct recreation *in = ud;
    if (store_keys(sql, in, &in->former, true, err) != STATUS_OK ||
        store_keys(sql, in, &in->wanted, false, err) != STATUS_OK ||
        store_keys(sql, in, &in->chosen, false, err) != STATUS_OK || report_loss(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return forget_copies(sql, in->row.id, in->member, err);
}

static void emit_updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    pool_lifecycle(call, "storage-pool-updated", ((const struct recreation *)work)->row.name);
}

static int recreate(struct rpc_call *call, struct recreation *in, struct error *err)
{
    static const struct change_kind change = {.step = "recreate", .write = write_recreated, .tell = emit_updated};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_pool, in, NULL, err) != STATUS_OK ||
        check_source(in, err) != STATUS_OK || choose_keys(in, err) != STATUS_OK || check_lost(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct phased_task task = {.call = call, .member = in->member, .spec = &spec_with(in, &in->wanted)->base};
    if (pool_kind.make(&task, &in->chosen, in->arena, err) != STATUS_OK ||
        change_write(call, &change, in, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->instances + in->volumes > 0) {
        rpc_warn(call, "%s Restore or delete them; \"covey storage info %s%s%s\" lists them.", describe_loss(in),
                 in->row.name, in->request->target != 0 ? " --target " : "",
                 in->request->target != 0 ? in->request->target_name : "");
    }
    return STATUS_OK;
}

int pool_recreate(struct rpc_call *call, const struct phased_request *request, struct error *err)
{
    struct recreation in = {.request = request,
                            .arena = rpc_arena(call),
                            .member = request->target != 0 ? request->target : daemon_id(the_daemon)};
    if (check_request(request, err) != STATUS_OK || phased_lock(&pool_kind, request->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = recreate(call, &in, err);
    phased_unlock(&pool_kind, request->name);
    return status;
}
