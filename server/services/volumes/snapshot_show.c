/* Lists and shows the snapshots of custom volumes and of instances' root volumes. */
#include "snapshots.h"
#include "volumes.h"

#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/services/snapshots/page.h"
#include <string.h>

typedef Covey__V1__StorageVolumeSnapshot Snapshot;

struct snapshot_query {
    struct arena *arena;
    const char *type, *name; /* a NULL name selects all */
    struct volume_filter filter;
    struct list_window *window; /* of a list; may be NULL */
    struct volume *volume;      /* a root volume has only name, project, pool and member */
    struct volume_snapshot *list;
    size_t count;
};

static int add_custom(struct sql *sql, struct snapshot_query *in, const char *name, struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = in->volume->id, .name = name, .operation = ""};
    struct volume_snapshot *found = NULL;
    size_t count = 0;
    if (volume_snapshots_load(sql, &filter, in->arena, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        in->list = arena_grow(in->arena, in->list, in->count, sizeof *in->list);
        in->list[in->count++] = found[i];
    }
    return STATUS_OK;
}

#define SELECT_OF_INSTANCE(condition)                                                                                  \
    "SELECT name, creation_date, expiry_date, volume_settings FROM instances_snapshots"                                \
    " WHERE instance_id = ?1 AND operation = '' AND " condition " ORDER BY creation_date, id"

static int add_of_instance(struct sql *sql, struct snapshot_query *in, const char *name, struct error *err)
{
    const char *query = name != NULL ? SELECT_OF_INSTANCE("name = ?2") : SELECT_OF_INSTANCE("?2 IS NULL");
    struct sql_stmt *s = sql_query(sql, query, "is", in->volume->id, name);
    while (sql_next(s)) {
        in->list = arena_grow(in->arena, in->list, in->count, sizeof *in->list);
        struct volume_snapshot *one = &in->list[in->count++];
        *one = (struct volume_snapshot){
            .name = arena_strdup(in->arena, sql_text(s, 0)), .created_ns = sql_int(s, 1), .expires_ns = sql_int(s, 2)};
        volume_settings_unpack(s, 3, in->arena, &one->config, &one->description);
    }
    return sql_done(s, err);
}

static bool is_custom(const struct snapshot_query *in)
{
    return strcmp(in->type, "custom") == 0;
}

/* Appends the snapshot with this name to the list, or all if `name` is NULL. */
static int add_snapshots(struct sql *sql, struct snapshot_query *in, const char *name, struct error *err)
{
    return is_custom(in) ? add_custom(sql, in, name, err) : add_of_instance(sql, in, name, err);
}

static int add_page(struct sql *sql, struct snapshot_query *in, struct error *err)
{
    static const struct snapshot_table of_instances = {.name = "instances_snapshots", .object_column = "instance_id"};
    struct snapshot_page page = {.table = is_custom(in) ? &volume_snapshot_table : &of_instances,
                                 .object = in->volume->id,
                                 .prefix = arena_printf(in->arena, "%s/", in->volume->name),
                                 .window = in->window};
    if (snapshot_page_read(sql, &page, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < page.count; i++) {
        if (add_snapshots(sql, in, page.names[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_snapshots(struct sql *sql, void *ud, struct error *err)
{
    struct snapshot_query *in = ud;
    in->list = NULL;
    in->count = 0;
    in->filter.type = in->type;
    const int status = is_custom(in) ? volume_find(sql, &in->filter, in->arena, &in->volume, err)
                                     : volume_find_instance(sql, &in->filter, in->arena, &in->volume, err);
    if (status != STATUS_OK) {
        return status;
    }
    return list_window_is_page(in->window) ? add_page(sql, in, err) : add_snapshots(sql, in, in->name, err);
}

static int run_query(struct snapshot_query *in, const char *target, struct error *err)
{
    if (volume_has_rows(in->type, err) != STATUS_OK ||
        target_resolve(the_daemon, target, &in->filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, in, NULL, err);
}

Snapshot *volume_snapshot_show(const struct volume *volume, const struct volume_snapshot *snapshot, struct arena *arena)
{
    Snapshot *out = arena_alloc(arena, sizeof *out);
    covey__v1__storage_volume_snapshot__init(out);
    out->name = (char *)snapshot->name;
    out->description = (char *)snapshot->description;
    out->consistency = (char *)(snapshot->consistency != NULL ? snapshot->consistency : "");
    out->config = settings_to_map(&snapshot->config, &covey__v1__storage_volume_snapshot__config_entry__descriptor,
                                  &out->n_config, arena);
    out->content_type = (char *)volume_content(volume);
    out->created_at = timestamp_make(snapshot->created_ns, arena);
    out->expires_at = timestamp_make(snapshot->expires_ns, arena);
    out->etag = etag_make(arena, &out->base, "description,expires_at");
    return out;
}

int list_storage_volume_snapshots(struct rpc_call *call, const Covey__V1__ListStorageVolumeSnapshotsRequest *request,
                                  Covey__V1__ListStorageVolumeSnapshotsResponse **response, struct error *err, void *ud)
{
    struct snapshot_query in = {
        .arena = rpc_arena(call),
        .type = request->type,
        .window = list_window_of(call),
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->volume}};
    if (run_query(&in, request->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListStorageVolumeSnapshotsResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_storage_volume_snapshots_response__init(out);
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof(void *));
    out->snapshots = arena_alloc(in.arena, (in.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.count; i++) {
        if (request->recursion != 0) {
            Snapshot *one = volume_snapshot_show(in.volume, &in.list[i], in.arena);
            one->name =
                arena_printf(in.arena, "%s/%s", in.volume->name, one->name); /* clients split the name at the slash */
            out->snapshots[out->n_snapshots++] = one;
        }
        out->urls[out->n_urls++] = volume_snapshot_url(in.volume, in.type, in.list[i].name, in.arena);
    }
    *response = out;
    return STATUS_OK;
}

int get_storage_volume_snapshot(struct rpc_call *call, const Covey__V1__StorageVolumeSnapshotRequest *request,
                                Snapshot **response, struct error *err, void *ud)
{
    struct snapshot_query in = {
        .arena = rpc_arena(call),
        .type = request->type,
        .name = request->name,
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->volume}};
    if (run_query(&in, request->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.list == NULL) {
        return snapshot_not_found(request->name, err);
    }
    *response = volume_snapshot_show(in.volume, in.list, in.arena);
    return STATUS_OK;
}
