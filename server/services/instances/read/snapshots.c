/* The rows of instances' snapshots, their API messages, and the specifications of their volumes. */
#include "snapshots.h"

#include "proto/core/url.h"
#include "proto/rpc/roles.h"
#include "server/core/base/conceal.h"
#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/model/machines/machine_state_keys.h"
#include "server/model/sql_values.h"
#include "server/services/snapshots/page.h"
#include "snapshot_resolve.h"
#include <stdlib.h>

/* ---- rows ---- */

static Covey__V1__InstanceSnapshot *unpack_instance(struct sql_stmt *s, int column, struct arena *arena)
{
    size_t len = 0;
    const void *data = sql_blob(s, column, &len);
    ProtobufCMessage *message =
        codec_unpack(&covey__v1__instance_snapshot__descriptor, data, len, arena, ERROR_IGNORED);
    if (message != NULL) {
        return (Covey__V1__InstanceSnapshot *)message;
    }
    Covey__V1__InstanceSnapshot *empty = arena_alloc(arena, sizeof *empty);
    covey__v1__instance_snapshot__init(empty);
    return empty;
}

static void read_snapshot(struct sql_stmt *s, struct arena *arena, void *out)
{
    const struct snapshot_row row = snapshot_row_read(s, arena);
    *(struct snapshot *)out = (struct snapshot){.id = row.id,
                                                .instance_id = row.object,
                                                .created_ns = row.created_ns,
                                                .expires_ns = row.expires_ns,
                                                .name = row.name,
                                                .volume = row.volume,
                                                .source = sql_int(s, SNAPSHOT_OWN_COLUMN),
                                                .was = unpack_instance(s, SNAPSHOT_OWN_COLUMN + 1, arena)};
}

const struct snapshot_table instance_snapshot_table = {
    .name = "instances_snapshots",
    .object_column = "instance_id",
    .objects = "SELECT i.id, i.node_id, i.storage_pool_id, i.project_id, i.name,"
               " (SELECT name FROM projects WHERE id = i.project_id) AS project,"
               " coalesce((SELECT value FROM instances_config WHERE instance_id = i.id AND key = 'volatile.uuid'), '')"
               " AS uuid FROM instances i",
    /* If the creation of an instance has failed, instance_remove_failed() decides about its snapshots. */
    .abandoned = "instance_id IN (SELECT id FROM instances WHERE phase = " SQL_PHASE_CREATED ")",
    .columns = "source_id, instance",
    .size = sizeof(struct snapshot),
    .read = read_snapshot,
};

static struct snapshot_selection selection_of(const struct snapshot_filter *filter)
{
    return (struct snapshot_selection){
        .id = filter->id, .object = filter->instance, .name = filter->name, .operation = filter->operation};
}

/* Copies and imports keep the description of a snapshot, but not its state. Before the schema has the table, the query
 * fails and no snapshot has state. */
static void check_stateful(struct sql *sql, const struct snapshot *snapshot)
{
    int64_t rows = 0;
    if (snapshot->was->stateful) {
        sql_get_int(sql, &rows, ERROR_IGNORED, "SELECT count(*) FROM saved_states WHERE snapshot_id = ?1", "i",
                    snapshot->id);
        snapshot->was->stateful = rows > 0;
    }
}

const char *snapshot_run(const struct snapshot *snapshot)
{
    for (size_t i = 0; snapshot->was->stateful && i < snapshot->was->n_config; i++) {
        if (str_eq(snapshot->was->config[i]->key, MACHINE_RUN_KEY)) {
            return snapshot->was->config[i]->value;
        }
    }
    return NULL;
}

int snapshots_load(struct sql *sql, const struct snapshot_filter *filter, struct arena *arena, struct snapshot **out,
                   size_t *count, struct error *err)
{
    void *list = NULL;
    int status = snapshot_rows_load(sql, &instance_snapshot_table, selection_of(filter), arena, &list, count, err);
    *out = list;
    for (size_t i = 0; status == STATUS_OK && i < *count; i++) {
        struct snapshot *one = &(*out)[i];
        check_stateful(sql, one);
        status = references_load(sql, one->id, one->was, arena, &one->references, err);
    }
    return status;
}

int snapshot_insert(struct sql *sql, const struct snapshot *snapshot, const char *operation, struct error *err)
{
    char made[37];
    const char *volume = snapshot->volume != NULL ? snapshot->volume : made;
    size_t len = protobuf_c_message_get_packed_size(&snapshot->was->base);
    uint8_t *packed = xmalloc(len + 1);
    protobuf_c_message_pack(&snapshot->was->base, packed);
    uuid_new(made);
    int status =
        sql_exec(sql, err,
                 "INSERT INTO instances_snapshots (instance_id, name, volume, creation_date, expiry_date, operation, "
                 "instance) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
                 "issiisb", snapshot->instance_id, snapshot->name, volume, snapshot->created_ns, snapshot->expires_ns,
                 operation, packed, len);
    free(packed);
    if (status != STATUS_OK) {
        return status;
    }
    return references_store(sql, sql_last_id(sql), snapshot->instance_id, snapshot->was, err);
}

int snapshots_adopt_profiles(struct sql *sql, int64_t instance, struct arena *arena, struct error *err)
{
    struct instance *now = NULL;
    void *rows = NULL;
    size_t count = 0;
    const struct snapshot_selection all = {.object = instance};
    if (instance_load_id(sql, instance, arena, &now, err) != STATUS_OK ||
        snapshot_rows_load(sql, &instance_snapshot_table, all, arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct snapshot *snapshot = (const struct snapshot *)rows + i;
        snapshot->was->profiles = now->profiles;
        snapshot->was->n_profiles = now->profile_count;
        uint8_t *packed = arena_alloc(arena, protobuf_c_message_get_packed_size(&snapshot->was->base) + 1);
        const size_t len = protobuf_c_message_pack(&snapshot->was->base, packed);
        if (sql_exec(sql, err, "UPDATE instances_snapshots SET instance = ?2 WHERE id = ?1", "ib", snapshot->id, packed,
                     len) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return references_adopt_profiles(sql, instance, err);
}

int snapshots_drop(struct sql *sql, const struct snapshot_filter *filter, int64_t *count, struct error *err)
{
    return snapshot_rows_drop(sql, &instance_snapshot_table, selection_of(filter), count, err);
}

int snapshot_load(struct sql *sql, int64_t instance, const char *name, struct arena *arena, struct snapshot **out,
                  struct error *err)
{
    struct snapshot_filter filter = {.instance = instance, .name = name, .operation = ""};
    size_t count = 0;
    int status = snapshots_load(sql, &filter, arena, out, &count, err);
    if (status != STATUS_OK || count != 0) {
        return status;
    }
    return snapshot_not_found(name, err);
}

/* ---- messages ---- */

struct device_set snapshot_devices(const Covey__V1__InstanceSnapshot *record, struct arena *arena)
{
    struct device_set devices = {};
    devices_from_map(&devices, record->expanded_devices, record->n_expanded_devices, arena);
    devices_from_map(&devices, record->devices, record->n_devices, arena);
    return devices;
}

Covey__V1__InstanceSnapshot *snapshot_show(const struct snapshot *snapshot, struct arena *arena)
{
    Covey__V1__InstanceSnapshot *out = snapshot->was;
    out->name = (char *)snapshot->name;
    out->created_at = timestamp_make(snapshot->created_ns, arena);
    out->expires_at = timestamp_make(snapshot->expires_ns, arena);
    out->size = -1; /* unknown: a driver would have to read all data to find the unshared size */
    return out;
}

Covey__V1__InstanceSnapshot *snapshot_show_to(const struct caller *caller, const char *project,
                                              const struct snapshot *snapshot, struct arena *arena)
{
    Covey__V1__InstanceSnapshot *out = arena_memdup(arena, snapshot_show(snapshot, arena), sizeof *out);
    if (rpc_role_in(caller, project) < RPC_ROLE_OPERATOR) {
        conceal_snapshot(out, arena);
    }
    return out;
}

char *snapshot_etag(const struct snapshot *snapshot, struct arena *arena)
{
    return etag_make(arena, &snapshot_show(snapshot, arena)->base, "expires_at");
}

char *snapshot_url(const char *project, const char *instance, const char *name, struct arena *arena)
{
    return project_url(arena, url_format(arena, "/1.0/instances/%s/snapshots/%s", instance, name), project);
}

Covey__Internal__V1__VolumeSpec *snapshot_volume(const char *volume, const Covey__Internal__V1__InstanceSpec *spec,
                                                 struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__volume_spec__init(out);
    out->pool = spec->pool;
    out->kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    out->id = (char *)volume;
    out->machine = instance_type_is_machine(spec->type);
    out->may_be_empty = spec->may_be_empty;
    out->quota = spec->quota;
    return out;
}

Covey__Internal__V1__VolumeSpec *named_snapshot_volume(const char *volume, const char *name,
                                                       const Covey__Internal__V1__InstanceSpec *spec,
                                                       struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = snapshot_volume(volume, spec, arena);
    out->snapshot = arena_printf(arena, "%s/%s", spec->name, name);
    return out;
}

Covey__Internal__V1__VolumeSpec *root_volume(const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = snapshot_volume(spec->volume, spec, arena);
    out->kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT;
    out->project = spec->project;
    out->instance = spec->name;
    out->uuid = spec->uuid;
    return out;
}

/* ---- handlers ---- */

struct snapshot_query {
    struct arena *arena;
    const char *project, *instance, *name; /* a NULL name selects all */
    struct list_window *window;            /* of a list; may be NULL */
    struct resolved_snapshot resolved;     /* of a single one */
    struct snapshot *list;
    size_t count;
};

static int read_page(struct sql *sql, struct snapshot_query *in, int64_t instance, struct error *err)
{
    struct snapshot_page page = {
        .table = &instance_snapshot_table, .object = instance, .prefix = "", .window = in->window};
    if (snapshot_page_read(sql, &page, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->list = arena_alloc(in->arena, (page.count + 1) * sizeof *in->list);
    for (in->count = 0; in->count < page.count; in->count++) {
        struct snapshot *one = NULL;
        const int status = snapshot_load(sql, instance, page.names[in->count], in->arena, &one, err);
        if (status != STATUS_OK) {
            return status;
        }
        covey_assert(one != NULL);
        in->list[in->count] = *one;
    }
    return STATUS_OK;
}

static int read_snapshots(struct sql *sql, void *ud, struct error *err)
{
    struct snapshot_query *in = ud;
    struct instance *instance = NULL;
    int status = instance_load(sql, in->project, in->instance, in->arena, &instance, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (list_window_is_page(in->window)) {
        return read_page(sql, in, instance->id, err);
    }
    if (in->name == NULL) {
        const struct snapshot_filter filter = {.instance = instance->id, .operation = ""};
        return snapshots_load(sql, &filter, in->arena, &in->list, &in->count, err);
    }
    if (snapshot_load(sql, instance->id, in->name, in->arena, &in->list, err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot_resolve(sql, instance, in->list, in->arena, &in->resolved, err);
}

int list_instance_snapshots(struct rpc_call *call, const Covey__V1__ListInstanceSnapshotsRequest *request,
                            Covey__V1__ListInstanceSnapshotsResponse **response, struct error *err, void *ud)
{
    struct snapshot_query in = {.arena = rpc_arena(call),
                                .project = project_or_default(request->project),
                                .instance = request->instance,
                                .window = list_window_of(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, &in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    Covey__V1__ListInstanceSnapshotsResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_instance_snapshots_response__init(out);
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof *out->urls);
    out->snapshots = arena_alloc(in.arena, (in.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.count; i++) {
        if (request->recursion != 0) {
            out->snapshots[out->n_snapshots++] = snapshot_show_to(rpc_caller(call), in.project, &in.list[i], in.arena);
        }
        out->urls[out->n_urls++] = snapshot_url(in.project, in.instance, in.list[i].name, in.arena);
    }
    *response = out;
    return STATUS_OK;
}

int get_instance_snapshot(struct rpc_call *call, const Covey__V1__InstanceSnapshotRequest *request,
                          Covey__V1__InstanceSnapshot **response, struct error *err, void *ud)
{
    struct snapshot_query in = {.arena = rpc_arena(call),
                                .project = project_or_default(request->project),
                                .instance = request->instance,
                                .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, &in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    Covey__V1__InstanceSnapshot *out = snapshot_show_to(rpc_caller(call), in.project, in.list, in.arena);
    out->etag = snapshot_etag(in.list, in.arena);
    resolved_snapshot_show(&in.resolved, out, in.arena);
    *response = out;
    return STATUS_OK;
}
