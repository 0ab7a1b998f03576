/* Offers a custom volume to another member or server. A first request creates the offer and returns an operation with
 * secrets. A second request, to the destination, presents them.
 *
 * Within this cluster the secret only identifies the source, once, and the volume is copied as usual. Another server
 * connects to the operation, or waits for this one, and receives the volume by LXD's migration protocol. */
#include "handlers.h"
#include "serving.h"
#include "task.h"

#include "server/cluster/members.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/project.h"
#include "server/core/operations/jobs.h"
#include "server/core/operations/tokens.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/transfer/migration.h"
#include <stdlib.h>
#include <string.h>

enum { OFFER_MS = 3600 * 1000 };

typedef Covey__V1__RenameStorageVolumeRequest Request;

/* ---- the run ---- */

struct sending {
    struct transfer transfer;
    const Request *request;
    struct volume *volume;
    int64_t snapshot; /* that is offered instead of the volume, or 0 */
    bool taken;       /* the offer was used within this cluster */
};

/* Finds what is offered. The filter's name is "VOLUME" or "VOLUME/SNAPSHOT"; *snapshot is NULL for the former. */
static int find_offered(struct sql *sql, struct volume_filter filter, struct arena *arena, struct volume **volume,
                        struct volume_snapshot **snapshot, struct error *err)
{
    const char *slash = strchr(filter.name, '/');
    *snapshot = NULL;
    if (slash != NULL) {
        filter.name = arena_printf(arena, "%.*s", (int)(slash - filter.name), filter.name);
    }
    if (volume_find(sql, &filter, arena, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return slash == NULL ? STATUS_OK : volume_snapshot_load(sql, (*volume)->id, slash + 1, arena, snapshot, err);
}

static int read_offered(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct transfer *transfer = &in->transfer;
    struct arena *arena = op_arena(transfer->op);
    const struct volume_filter filter = {.pool = in->request->from_pool,
                                         .project = project_or_default(in->request->project),
                                         .name = in->request->old_name,
                                         .member = op_member(transfer->op)};
    struct volume_snapshot *snapshot = NULL;
    Covey__Internal__V1__VolumeSpec *spec = NULL;
    int64_t tokens = 0;
    if (find_offered(sql, filter, arena, &in->volume, &snapshot, err) != STATUS_OK ||
        volume_spec(sql, in->volume, arena, &spec, err) != STATUS_OK ||
        transfer_from_member(sql, transfer, in->volume->member, spec, err) != STATUS_OK ||
        sql_get_int(sql, &tokens, err, "SELECT count(*) FROM tokens WHERE uuid = ?1", "s", op_uuid(transfer->op)) !=
            STATUS_OK) {
        return (int)err->code;
    }
    in->taken = in->request->push->operation[0] == '\0' && tokens == 0;
    transfer->identity = data_identity_of_volume(in->volume->created_ns, arena);
    transfer->snapshots = NULL;
    transfer->snapshot_count = 0;
    if (snapshot != NULL) {
        in->snapshot = snapshot->id;
        transfer->volume = volume_task_snapshot(snapshot, spec, arena);
        return STATUS_OK;
    }
    transfer->volume.config = in->volume->config;
    transfer->volume.description = in->volume->description;
    const struct volume_snapshot_filter all = {.volume = in->volume->id, .operation = ""};
    return in->request->volume_only ? STATUS_OK : volume_task_add_snapshots(sql, transfer, &all, err);
}

static int write_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    const struct copied_source source = {JOB_ON_VOLUME, in->volume->id, in->snapshot};
    return copied_source_add(sql, op_uuid(in->transfer.op), JOB_VOLUME_COPY, source, !in->request->volume_only, err);
}

/* The volume is claimed only once the receiver has connected: a client that copies it within the cluster may delete it
 * right afterwards. */
static int send_volume(struct sending *in, struct error *err)
{
    if (migration_await_receiver(&in->transfer, in->request->push, err) != STATUS_OK) {
        const int read = daemon_read(the_daemon, DB_LINEARIZABLE, read_offered, in, NULL, ERROR_IGNORED);
        if ((read == STATUS_OK && in->taken) || read == STATUS_NOT_FOUND) { /* it was copied, and perhaps deleted */
            *err = (struct error)ERROR_INIT;
        }
        return (int)err->code;
    }
    const uint64_t connected = in->transfer.from;
    AUTO(job_end) struct job *job = NULL;
    /* The job before may have changed the volume. */
    if (job_begin_one(JOB_VOLUME_COPY, in->volume->id, JOB_WAIT_USER, &job, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_offered, in, NULL, err) != STATUS_OK ||
        op_write(in->transfer.op, "keep", write_kept, in, NULL, err) != STATUS_OK) {
        migration_cancel(connected, op_uuid(in->transfer.op));
        return (int)err->code;
    }
    return migration_send(&in->transfer, in->request->push, true, err);
}

static int write_offer_ended(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM tokens WHERE uuid = ?1", "s", ud);
}

static int send_run(struct op *op, struct error *err)
{
    struct sending in = {0};
    struct error ended = ERROR_INIT;
    transfer_init(&in.transfer, op);
    in.request = (const Request *)op_request(op, &covey__v1__rename_storage_volume_request__descriptor, err);
    if (in.request == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_offered, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = send_volume(&in, err);
    if (op_write(op, "over", write_offer_ended, (void *)op_uuid(op), NULL, &ended) != STATUS_OK) {
        log_info("volume.offer", "operation=%s error=\"%s\"", op_uuid(op), ended.text); /* the token expires */
    }
    return status;
}

static const struct op_kind offer_kind = {.type = KIND_VOLUME_MIGRATE,
                                          .description = "Migrating storage volume",
                                          .class = OP_WEBSOCKET,
                                          .may_cancel = true,
                                          .run = send_run};
static const struct op_kind push_kind = {.type = KIND_VOLUME_MIGRATE_PUSHING,
                                         .description = "Migrating storage volume",
                                         .class = OP_TASK,
                                         .may_cancel = true,
                                         .run = send_run};

/* ---- the request ---- */

struct offer {
    struct arena *arena;
    struct volume_filter filter;
    const char *secret; /* NULL in push mode */
    bool volume_only;
    struct op_spec *op;
};

static int prepare_offer(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct offer *in = ud;
    struct volume *volume = NULL;
    struct volume_snapshot *snapshot = NULL;
    int64_t until_ns = time_unix_ns() + OFFER_MS * INT64_C(1000000);
    if (find_offered(sql, in->filter, in->arena, &volume, &snapshot, err) != STATUS_OK ||
        volume_check_copy(sql, volume, err) != STATUS_OK ||
        volume_op_place(sql, uuid, in->op, volume->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->secret == NULL) {
        return STATUS_OK;
    }
    json_t *what =
        json_pack("{s:I, s:I, s:s, s:s, s:s, s:s, s:b}", "id", (json_int_t)volume->id, "member",
                  (json_int_t)volume->member, "pool", volume->pool, "project", volume->project, "name", in->filter.name,
                  "location", daemon_clustered(the_daemon) ? volume->member_name : "", "volume_only", in->volume_only);
    char *text = json_dumps(what, JSON_COMPACT);
    int status = token_insert(sql, uuid, TOKEN_VOLUME, volume->name, in->secret, until_ns, text, NULL, err);
    free(text);
    json_decref(what);
    return status;
}

int volume_offer(struct rpc_call *call, const Request *request, const struct volume_filter *filter,
                 Covey__V1__Operation **out, struct error *err)
{
    struct offer in = {.arena = rpc_arena(call), .filter = *filter, .volume_only = request->volume_only};
    Request stored = COVEY__V1__RENAME_STORAGE_VOLUME_REQUEST__INIT;
    const char *metadata = NULL;
    stored.push = migration_target(request->push, &metadata, in.arena, err);
    if (stored.push == NULL) {
        return (int)err->code;
    }
    struct op_spec op = {.kind = request->push != NULL ? &push_kind : &offer_kind,
                         .project = filter->project,
                         .resources_json = volume_resources(filter, in.arena),
                         .metadata_json = metadata,
                         .request = &stored.base,
                         .prepare = prepare_offer,
                         .ud = &in};
    if (request->push == NULL) {
        struct settings secrets = {0};
        settings_from_map(&secrets, stored.push->websockets, stored.push->n_websockets, in.arena);
        in.secret = settings_get(&secrets, "control");
    }
    stored.from_pool = request->from_pool;
    stored.type = request->type;
    stored.old_name = request->old_name;
    stored.project = (char *)filter->project;
    stored.volume_only = request->volume_only;
    in.op = &op;
    return op_create(call, &op, out, err);
}

int volume_offer_snapshot(struct rpc_call *call, const Covey__V1__RenameStorageVolumeSnapshotRequest *request,
                          const struct volume_filter *filter, Covey__V1__Operation **out, struct error *err)
{
    Request whole = COVEY__V1__RENAME_STORAGE_VOLUME_REQUEST__INIT;
    struct volume_filter snapshot = *filter;
    whole.from_pool = request->pool;
    whole.type = request->type;
    whole.old_name = arena_printf(rpc_arena(call), "%s/%s", request->volume, request->old_name);
    whole.volume_only = true;
    whole.push = request->push;
    snapshot.name = whole.old_name;
    return volume_offer(call, &whole, &snapshot, out, err);
}

/* ---- the request that uses the offer ---- */

static const char *secret_of(const Covey__V1__StorageVolumeSource *source)
{
    for (size_t i = 0; i < source->n_secrets; i++) {
        if (strcmp(source->secrets[i]->key, "control") == 0) {
            return source->secrets[i]->value;
        }
    }
    return "";
}

struct offer_lookup {
    const char *secret;
    int64_t count;
};

static int read_known(struct sql *sql, void *ud, struct error *err)
{
    struct offer_lookup *in = ud;
    char hash[65];
    sha256_hex(in->secret, strlen(in->secret), hash);
    return sql_get_int(sql, &in->count, err, "SELECT count(*) FROM tokens WHERE kind = ?1 AND secret_sha256 = ?2", "is",
                       (int64_t)TOKEN_VOLUME, hash);
}

bool volume_offer_known(const Covey__V1__StorageVolumeSource *source)
{
    struct offer_lookup in = {.secret = secret_of(source)};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_known, &in, NULL, ERROR_IGNORED) == STATUS_OK && in.count > 0;
}

/* The volume of the offer `t`, unless the names in that offer have ceased to mean it. */
#define SELECT_OFFERED                                                                                                 \
    "SELECT 1 FROM storage_volumes AS v JOIN storage_pools AS s ON s.id = v.storage_pool_id"                           \
    " JOIN projects AS p ON p.id = v.project_id WHERE v.id = t.request ->> 'id' AND v.name = t.name"                   \
    " AND s.name = t.request ->> 'pool' AND p.name = t.request ->> 'project'"                                          \
    " AND (v.node_id IS NULL OR v.node_id = t.request ->> 'member')"

int volume_offered(struct sql *sql, const Covey__V1__StorageVolumeSource *source, struct arena *arena,
                   Covey__V1__StorageVolumeSource **out, struct error *err)
{
    char hash[65], *text = NULL;
    const char *secret = secret_of(source);
    sha256_hex(secret, strlen(secret), hash);
    int status =
        sql_get_text(sql, &text, err,
                     "SELECT request FROM tokens AS t WHERE kind = ?1 AND secret_sha256 = ?2 AND expires_at > ?3"
                     " AND EXISTS (" SELECT_OFFERED ")",
                     "isi", (int64_t)TOKEN_VOLUME, hash, time_unix_ns());
    if (status == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_ABORTED, "The offer of the volume was used already, or has expired");
    }
    if (status != STATUS_OK) {
        return status;
    }
    json_t *what = json_loads(text, 0, NULL);
    free(text);
    if (what == NULL) {
        return error_set(err, STATUS_INTERNAL, "The stored offer of a volume is invalid");
    }
    *out = arena_alloc(arena, sizeof **out);
    covey__v1__storage_volume_source__init(*out);
    (*out)->type = "copy";
    (*out)->name = arena_strdup(arena, json_string_value(json_object_get(what, "name")));
    (*out)->pool = arena_strdup(arena, json_string_value(json_object_get(what, "pool")));
    (*out)->project = arena_strdup(arena, json_string_value(json_object_get(what, "project")));
    (*out)->location = arena_strdup(arena, json_string_value(json_object_get(what, "location")));
    (*out)->volume_only = json_is_true(json_object_get(what, "volume_only")) || source->volume_only;
    (*out)->refresh = source->refresh;
    json_decref(what);
    return STATUS_OK;
}

int volume_offer_take(struct sql *sql, const Covey__V1__StorageVolumeSource *source, char uuid[37], struct error *err)
{
    char hash[65], *text = NULL;
    const char *secret = secret_of(source);
    sha256_hex(secret, strlen(secret), hash);
    int status = sql_get_text(sql, &text, err, "SELECT uuid FROM tokens WHERE kind = ?1 AND secret_sha256 = ?2", "is",
                              (int64_t)TOKEN_VOLUME, hash);
    snprintf(uuid, 37, "%s", text != NULL ? text : "");
    free(text);
    if (status != STATUS_OK) {
        return status;
    }
    return sql_exec(sql, err, "DELETE FROM tokens WHERE uuid = ?1", "s", uuid);
}

void volume_offer_register(void)
{
    op_register(&offer_kind);
    op_register(&push_kind);
}
