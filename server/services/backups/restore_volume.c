/* On the leader: a custom volume of an uploaded backup. Its member unpacks the file into a volume that no object names (server/services/transfer/copies.h); then the
 * new volume is made as by any request, and gets that content at once. */
#include "backups.h"

#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "server/model/device_rules.h"
#include "server/services/instances/backup_source.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/import.h"
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__RestoreInstanceRequest Request;

#define WHOLE_STEP "whole" /* the last one: volume and snapshots have their content */

struct restoring {
    struct op *op;
    const Request *request;
    struct arena *arena;
    Covey__Internal__V1__PoolSpec *pool;
    int64_t pool_id;
    const char *content; /* id of the volume that the file was unpacked into */
    struct backup_owner owner;
    Covey__Internal__V1__VolumeSpec *spec;
    bool unmapped; /* security.unmapped: its files keep their IDs */
    bool block;    /* it is a disk */
    int64_t size;  /* of that, in bytes */
};

static const char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

/* ---- the run ---- */

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    int status =
        sql_get_int(sql, &in->pool_id, err, "SELECT id FROM storage_pools WHERE name = ?1", "s", in->request->pool);
    return status == STATUS_OK ? pool_spec_of(sql, in->pool_id, in->request->member, &in->pool, in->arena, err)
                               : status;
}

/* What an earlier run has unpacked goes; each run has its own. */
static int write_begun(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct restoring *in = ud;
    const struct copy_owner owner = {op_uuid(in->op), in->request->project, "", in->pool_id};
    int status = sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE uuid = ?1 AND kind = ?2", "si",
                          owner.uuid, (int64_t)VOLUME_SNAPSHOT);
    return status == STATUS_OK
               ? copy_add(sql, owner, VOLUME_SNAPSHOT, in->request->member, in->content, owner.uuid, err)
               : status;
}

static int write_ended(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return copies_give_up(sql, ud, err);
}

static int read_made(struct sql *sql, void *ud, struct error *err)
{
    struct restoring *in = ud;
    struct volume_filter filter = {.pool = in->request->pool,
                                   .project = in->request->project,
                                   .name = in->request->name,
                                   .member = in->request->member};
    int status = volume_find(sql, &filter, in->arena, &in->owner.volume, err);
    return status == STATUS_OK ? volume_spec(sql, in->owner.volume, in->arena, &in->spec, err) : status;
}

/* A request like anybody's. `id`: each run asks for the same one; NULL: it may be done again. */
static int ask(const struct restoring *in, const char *method, const ProtobufCMessage *request, const char *id,
               struct error *err)
{
    ProtobufCMessage *answer = NULL;
    struct rpc_options options = {.request_id = id};
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return (int)err->code;
    }
    int status = rpc_unary(self, "covey.v1.StorageVolumes", method, request, &answer, in->arena, &options, err);
    rpc_channel_unref(self);
    return status;
}

static char *target(const struct restoring *in)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, in->request->member);
    char *name = arena_strdup(in->arena, daemon_clustered(the_daemon) && member != NULL ? member->name : "");
    view_unref(view);
    return name;
}

static int create(struct restoring *in, struct error *err)
{
    Covey__V1__CreateStorageVolumeRequest create = COVEY__V1__CREATE_STORAGE_VOLUME_REQUEST__INIT;
    json_t *index = json_loads(in->request->index, 0, NULL),
           *volume = json_object_get(json_object_get(index, "config"), "volume");
    struct settings config = {0};
    create.target = target(in);
    create.pool = in->request->pool;
    create.project = in->request->project;
    create.name = in->request->name;
    create.type = "custom";
    create.description = arena_strdup(in->arena, text_of(volume, "description"));
    volume_import_config(json_object_get(volume, "config"), in->pool->driver, in->arena, &config);
    if (in->block && volume_size(&config) < in->size) { /* what the file holds counts */
        settings_set(&config, "size", arena_printf(in->arena, "%" PRId64 "B", in->size), in->arena);
    }
    create.content_type = in->block ? "block" : "filesystem";
    create.config = settings_to_map(&config, &covey__v1__create_storage_volume_request__config_entry__descriptor,
                                    &create.n_config, in->arena);
    json_decref(index);
    return ask(in, "CreateStorageVolume", &create.base, op_uuid(in->op), err);
}

/* It was made and stayed empty. */
static void take_back(struct restoring *in)
{
    struct error err = ERROR_INIT;
    Covey__V1__StorageVolumeRequest request = COVEY__V1__STORAGE_VOLUME_REQUEST__INIT;
    request.target = target(in);
    request.pool = in->request->pool;
    request.project = in->request->project;
    request.name = in->request->name;
    request.type = "custom";
    if (ask(in, "DeleteStorageVolume", &request.base, NULL, &err) != STATUS_OK) {
        log_warn("volume.import", "volume=%s error=\"%s\"", in->request->name, err.text);
    }
}

/* ---- its snapshots ---- */

static int read_time(const json_t *object, const char *key, int64_t *out, struct error *err)
{
    const char *text = text_of(object, key);
    if (text[0] == '\0' || strcmp(text, "0001-01-01T00:00:00Z") == 0) {
        return STATUS_OK;
    }
    return time_parse_rfc3339(text, out) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml: %s is no time", key);
}

/* Those that an earlier run has not added yet. */
static int write_snapshots(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct restoring *in = ud;
    json_t *index = json_loads(in->request->index, 0, NULL), *one = NULL;
    size_t i = 0;
    int status = STATUS_OK;
    json_array_foreach(json_object_get(json_object_get(index, "config"), "volume_snapshots"), i, one)
    {
        char id[37];
        uuid_new(id);
        struct volume_snapshot made = {.volume_id = in->owner.volume->id,
                                       .name = text_of(one, "name"),
                                       .description = text_of(one, "description"),
                                       .volume = id,
                                       .created_ns = time_unix_ns()};
        status = status == STATUS_OK ? snapshot_name_check(made.name, err) : status;
        status = status == STATUS_OK ? read_time(one, "created_at", &made.created_ns, err) : status;
        status = status == STATUS_OK ? read_time(one, "expires_at", &made.expires_ns, err) : status;
        volume_import_config(json_object_get(one, "config"), in->pool->driver, in->arena, &made.config);
        status = status == STATUS_OK ? volume_snapshot_add(sql, &made, op_uuid(in->op), err) : status;
        if (status == STATUS_ALREADY_EXISTS) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml names snapshot \"%s\" twice",
                               made.name);
        }
    }
    json_decref(index);
    return status;
}

static int write_whole(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET operation = '' WHERE operation = ?1", "s", ud);
}

struct rows {
    struct arena *arena;
    const char *operation;
    struct volume_snapshot *list;
    size_t count;
};

static int read_snapshots(struct sql *sql, void *ud, struct error *err)
{
    struct rows *in = ud;
    const struct volume_snapshot_filter filter = {.operation = in->operation};
    return volume_snapshots_load(sql, &filter, in->arena, &in->list, &in->count, err);
}

static int bring_snapshots(struct restoring *in, struct error *err)
{
    struct rows rows = {.arena = in->arena, .operation = op_uuid(in->op)};
    if (op_write(in->op, "snapshots", write_snapshots, in, NULL, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshots, &rows, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char **names = arena_alloc(in->arena, (rows.count + 1) * sizeof *names);
    Covey__Internal__V1__VolumeSpec **targets = arena_alloc(in->arena, (rows.count + 1) * sizeof(void *));
    for (size_t i = 0; i < rows.count; i++) {
        names[i] = rows.list[i].name;
        targets[i] = volume_snapshot_spec(&rows.list[i], in->spec, in->arena);
    }
    if (backup_unpack_snapshots(in->request->member, in->request->file, true, names, targets, rows.count, in->arena,
                                err) != STATUS_OK) {
        return (int)err->code;
    }
    return op_write(in->op, WHOLE_STEP, write_whole, (void *)op_uuid(in->op), NULL, err);
}

static int find_size(struct restoring *in, const Covey__Internal__V1__VolumeSpec *disk, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    if (agent_call_leading(the_daemon, in->request->member, "GetVolumeUsage", &disk->base, &answer, in->arena, 0,
                           err) != STATUS_OK) {
        return (int)err->code;
    }
    in->size = ((const Covey__Internal__V1__VolumeUsage *)answer)->total;
    return in->size > 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
}

/* What the index says of the volume's content. */
static void read_content(struct restoring *in)
{
    json_t *index = json_loads(in->request->index, 0, NULL);
    const json_t *volume = json_object_get(json_object_get(index, "config"), "volume");
    int64_t size = 0;
    in->block = strcmp(text_of(volume, "content_type"), "block") == 0;
    if (parse_bool(text_of(json_object_get(volume, "config"), VOLUME_UNMAPPED), &in->unmapped) != 0) {
        in->unmapped = false;
    }
    if (in->block && size_parse(text_of(json_object_get(volume, "config"), "size"), &size) == 0) {
        in->size = size;
    }
    json_decref(index);
}

static int bring(struct restoring *in, struct error *err)
{
    Covey__Internal__V1__UnpackBackupRequest unpack = COVEY__INTERNAL__V1__UNPACK_BACKUP_REQUEST__INIT;
    Covey__Internal__V1__VolumeSpec content = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    Covey__Internal__V1__RestoreVolumeRequest restore = COVEY__INTERNAL__V1__RESTORE_VOLUME_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    char id[37], step[56];
    read_content(in);
    uuid_new(id);
    snprintf(step, sizeof step, "unpack-%s", id);
    in->content = id;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_pool, in, NULL, err) != STATUS_OK ||
        op_write(in->op, step, write_begun, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    content.pool = in->pool;
    content.kind = VOLUME_SNAPSHOT;
    content.id = id;
    content.block = in->block;
    content.unmapped = in->unmapped;
    content.size = in->size;
    unpack.id = in->request->file;
    unpack.custom = true;
    unpack.target = &content;
    int status = agent_call_leading(the_daemon, in->request->member, "UnpackBackup", &unpack.base, &answer, in->arena,
                                    INSTANCE_MOVE_MS, err);
    status = status == STATUS_OK && in->block ? find_size(in, &content, err) : status;
    status = status == STATUS_OK ? create(in, err) : status;
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_made, in, NULL, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    crash_point("volume:imported");
    restore.volume = in->spec;
    restore.snapshot = &content;
    status = agent_call_leading(the_daemon, in->request->member, "RestoreVolume", &restore.base, &answer, in->arena,
                                INSTANCE_MOVE_MS, err);
    return status == STATUS_OK ? bring_snapshots(in, err) : status;
}

/* ---- what an earlier run has done, whose leader has died ---- */

static int write_nothing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return STATUS_NOT_FOUND; /* only a repeated write is OK */
}

/* The volume is there, with nothing in it or not all. */
static bool was_made(const struct op *op)
{
    char key[64];
    struct error ignored = ERROR_INIT;
    snprintf(key, sizeof key, "%s/" VOLUME_CREATE_STEP, op_uuid(op));
    return daemon_write(the_daemon, key, write_nothing, NULL, NULL, NULL, NULL, &ignored) == STATUS_OK;
}

static int was_whole(struct op *op, bool *whole, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = op_write(op, WHOLE_STEP, write_nothing, NULL, NULL, &why);
    *whole = status == STATUS_OK;
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}

static int run(struct op *op, struct error *err)
{
    struct restoring in = {
        .op = op,
        .arena = op_arena(op),
        .request = (const Request *)op_request(op, &covey__internal__v1__restore_instance_request__descriptor, err)};
    bool whole = false;
    if (in.request != NULL && was_whole(op, &whole, err) != STATUS_OK) {
        return (int)err->code; /* nothing is removed that may be whole */
    }
    int status = in.request == NULL ? (int)err->code : whole ? STATUS_OK : bring(&in, err);
    if (status == STATUS_UNKNOWN || err->not_leader) {
        return status; /* the next leader goes on */
    }
    struct error ended = ERROR_INIT;
    if (status != STATUS_OK && in.request != NULL && (in.owner.volume != NULL || was_made(op))) {
        take_back(&in);
    }
    if (op_write(op, "ended", write_ended, (void *)op_uuid(op), NULL, &ended) != STATUS_OK) {
        log_warn("volume.import", "error=\"%s\"", ended.text); /* the sweep finds what is left */
    }
    copies_remove(op_uuid(op));
    return status;
}

static const struct op_kind kind = {
    .type = KIND_VOLUME_BACKUP_RESTORE, .description = "Restoring custom volume backup", .class = OP_TASK, .run = run};

/* ---- the handler ---- */

struct beginning {
    const Request *request;
    const char *backend; /* of an optimized backup, which takes a pool of the same driver; else NULL */
    const struct caller *caller;
    struct volume_import import;
    struct arena *arena;
};

static int prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct beginning *in = ud;
    const Request *request = in->request;
    struct volume_filter filter = {
        .pool = request->pool, .project = request->project, .name = request->name, .member = request->member};
    struct volume *list = NULL;
    size_t count = 0;
    struct phased_row pool = {0};
    if (volumes_load(sql, &filter, in->arena, &list, &count, err) != STATUS_OK ||
        phased_load(sql, &pool_kind, request->pool, &pool, in->arena, err) != STATUS_OK ||
        pool_takes_custom(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PoolSpec *spec = NULL;
    if (in->backend != NULL && pool_spec_of(sql, pool.id, request->member, &spec, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->backend != NULL && strcmp(spec->driver, in->backend) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Optimized backup storage driver \"%.64s\" differs from the target storage pool driver \"%s\"",
                         in->backend, spec->driver);
    }
    const struct copy_owner owner = {uuid, request->project, "", pool.id};
    if (count > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Volume by that name already exists");
    }
    if (volume_import_admit(sql, &in->import, &filter, in->caller, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_add(sql, owner, VOLUME_BACKUP, request->member, request->file, uuid, err);
}

static int check_index(const json_t *index, struct error *err)
{
    const json_t *volume = json_object_get(json_object_get(index, "config"), "volume");
    const char *content = text_of(volume, "content_type");
    if (strcmp(text_of(index, "type"), "custom") != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of type \"%.64s\", not of a custom volume",
                         text_of(index, "type"));
    }
    if (content[0] != '\0' && strcmp(content, "filesystem") != 0 && strcmp(content, "block") != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of a volume with unknown content: \"%.64s\"",
                         content);
    }
    return STATUS_OK;
}

int restore_volume(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                   struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Request request = *(const Request *)message;
    Covey__V1__Operation *operation = NULL;
    json_t *index = json_loads(request.index, 0, NULL);
    int status = check_index(index, err);
    request.name = str_empty(request.name) ? arena_strdup(arena, text_of(index, "name")) : request.name;
    const char *backend =
        strcmp(text_of(index, "optimized"), "true") == 0 ? arena_strdup(arena, text_of(index, "backend")) : NULL;
    struct beginning in = {.request = &request, .backend = backend, .caller = rpc_caller(call), .arena = arena};
    if (status == STATUS_OK) {
        status = volume_import_read(json_object_get(index, "config"), arena, &in.import, err);
    }
    json_decref(index);
    status = status == STATUS_OK ? volume_name_check(request.name, err) : status;
    const char *path = arena_printf(arena, "/1.0/storage-pools/%s/volumes/custom/%s", request.pool, request.name);
    struct buf resources = {0};
    buf_puts(&resources, "{\"storage_volumes\":[");
    buf_json_string(&resources, project_url(arena, path, request.project));
    buf_puts(&resources, "]}");
    struct op_spec op = {.kind = &kind,
                         .project = request.project,
                         .member = request.member,
                         .resources_json = resources.data,
                         .request = &request.base,
                         .prepare = prepare,
                         .ud = &in};
    status = status == STATUS_OK ? op_create(call, &op, &operation, err) : status;
    buf_free(&resources);
    *response = operation != NULL ? &operation->base : NULL;
    return status;
}

void volume_restore_register(void)
{
    op_register(&kind);
}
