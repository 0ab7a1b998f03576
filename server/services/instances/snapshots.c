/* Rows of snapshots, what callers see of them, their volumes on members. */
#include "snapshots.h"

#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/cluster/members.h"
#include <stdlib.h>
#include <string.h>

static int is_known(struct sql *sql, bool *known, struct error *err)
{
    enum { STEP = 7 }; /* storage/schema/007_snapshots.sql */
    return db_schema_has(sql, STEP, known, err);
}

int snapshots_ready(struct sql *sql, struct error *err)
{
    bool known = false;
    int status = is_known(sql, &known, err);
    return status != STATUS_OK || known
               ? status
               : error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
}

static Covey__V1__InstanceSnapshot *unpack(struct sql_stmt *s, int column, struct arena *arena)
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

/* By a struct snapshot_filter. */
#define CHOSEN                                                                                                         \
    "(?1 = 0 OR id = ?1) AND (?2 = 0 OR instance_id = ?2) AND (?3 IS NULL OR name = ?3) AND (?4 IS NULL OR operation " \
    "= ?4)"

int snapshots_load(struct sql *sql, const struct snapshot_filter *filter, struct arena *arena, struct snapshot **out,
                   size_t *count, struct error *err)
{
    bool known = false;
    *out = NULL;
    *count = 0;
    int status = is_known(sql, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT id, instance_id, creation_date, expiry_date, source_id, name, volume, instance FROM "
                  "instances_snapshots WHERE " CHOSEN " ORDER BY instance_id, creation_date, id",
                  "iiss", filter->id, filter->instance, filter->name, filter->operation);
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        struct snapshot *one = &(*out)[(*count)++];
        *one = (struct snapshot){.id = sql_int(s, 0),
                                 .instance_id = sql_int(s, 1),
                                 .created_ns = sql_int(s, 2),
                                 .expires_ns = sql_int(s, 3),
                                 .source = sql_int(s, 4)};
        one->name = arena_strdup(arena, sql_text(s, 5));
        one->volume = arena_strdup(arena, sql_text(s, 6));
        one->was = unpack(s, 7, arena);
    }
    return sql_done(s, err);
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
    return status;
}

int snapshots_drop(struct sql *sql, const struct snapshot_filter *filter, int64_t *count, struct error *err)
{
    static const char note[] =
        "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"
        " SELECT 2, s.volume, i.node_id, i.storage_pool_id, p.name, i.name, coalesce(c.value, ''), '', " COPIES_EPOCH
        " FROM (SELECT instance_id, volume FROM instances_snapshots WHERE " CHOSEN ") s"
        " JOIN instances i ON i.id = s.instance_id JOIN projects p ON p.id = i.project_id"
        " LEFT JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.uuid'";
    static const char drop[] = "DELETE FROM instances_snapshots WHERE " CHOSEN;
    bool known = false;
    int status = is_known(sql, &known, err);
    const char *const steps[] = {note, drop};
    for (size_t i = 0; i < 2 && known && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, steps[i], "iiss", filter->id, filter->instance, filter->name, filter->operation);
    }
    if (count != NULL) {
        *count = known && status == STATUS_OK ? sql_changes(sql) : 0;
    }
    return status;
}

int snapshot_load(struct sql *sql, int64_t instance, const char *name, struct arena *arena, struct snapshot **out,
                  struct error *err)
{
    struct snapshot_filter filter = {.instance = instance, .name = name, .operation = ""};
    size_t count = 0;
    int status = snapshots_load(sql, &filter, arena, out, &count, err);
    return status == STATUS_OK && count == 0 ? error_set(err, STATUS_NOT_FOUND, "Snapshot not found") : status;
}

Covey__V1__InstanceSnapshot *snapshot_show(const struct snapshot *snapshot, struct arena *arena)
{
    Covey__V1__InstanceSnapshot *out = snapshot->was;
    out->name = (char *)snapshot->name;
    out->created_at = timestamp_make(snapshot->created_ns, arena);
    out->expires_at = timestamp_make(snapshot->expires_ns, arena);
    out->size = -1; /* how much only it holds is known to no driver without reading all */
    return out;
}

void snapshot_event(const char *action, const struct instance *instance, const char *name,
                    const struct caller *requestor, const char *context_json)
{
    struct arena arena;
    arena_init(&arena);
    char *path = arena_printf(&arena, "%s/snapshots/%s", instance->name, name);
    events_lifecycle(action, instance_url(&arena, "instances", instance->project, path), instance->project, requestor,
                     context_json, instance->member_name);
    arena_clear(&arena);
}

/* ---- volumes ---- */

Covey__Internal__V1__VolumeSpec *snapshot_volume(const char *volume, const Covey__Internal__V1__InstanceSpec *spec,
                                                 struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__volume_spec__init(out);
    out->pool = spec->pool;
    out->kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    out->id = (char *)volume;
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

struct lookup {
    struct arena *arena;
    const char *project, *instance, *name; /* name NULL = all */
    struct snapshot *list;
    size_t count;
};

static int read_snapshots(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    struct instance *instance = NULL;
    int status = instance_load(sql, in->project, in->instance, in->arena, &instance, err);
    if (status != STATUS_OK) {
        return status;
    }
    struct snapshot_filter filter = {.instance = instance->id, .operation = ""};
    in->count = 1;
    return in->name != NULL ? snapshot_load(sql, instance->id, in->name, in->arena, &in->list, err)
                            : snapshots_load(sql, &filter, in->arena, &in->list, &in->count, err);
}

int list_instance_snapshots(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                            struct error *err, void *ud)
{
    const Covey__V1__ListInstanceSnapshotsRequest *request = (const Covey__V1__ListInstanceSnapshotsRequest *)message;
    struct lookup in = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .instance = request->instance};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, &in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    Covey__V1__ListInstanceSnapshotsResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_instance_snapshots_response__init(out);
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof *out->urls);
    out->snapshots = arena_alloc(in.arena, (in.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.count; i++) {
        if (request->recursion != 0) {
            out->snapshots[out->n_snapshots++] = snapshot_show(&in.list[i], in.arena);
        } else {
            char *path = arena_printf(in.arena, "%s/snapshots/%s", in.instance, in.list[i].name);
            out->urls[out->n_urls++] = instance_url(in.arena, "instances", in.project, path);
        }
    }
    *response = &out->base;
    return STATUS_OK;
}

int get_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                          struct error *err, void *ud)
{
    const Covey__V1__InstanceSnapshotRequest *request = (const Covey__V1__InstanceSnapshotRequest *)message;
    struct lookup in = {.arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .instance = request->instance,
                        .name = request->name};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, &in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    Covey__V1__InstanceSnapshot *out = snapshot_show(in.list, in.arena);
    out->etag = etag_make(in.arena, &out->base, "expires_at");
    *response = &out->base;
    return STATUS_OK;
}
