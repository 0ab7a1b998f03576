/* What stock clients do to copy a volume to another member: a first request offers it and answers with an operation and
 * secrets, a second one, to the new volume's member, shows them. Within this cluster the secret alone says what is to be
 * copied, once; the bytes go from host to host. Another server connects to the operation, or waits for this one, and
 * gets the volume by LXD's protocol. */
#include "migration.h"
#include "serving.h"

#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "server/core/operations/busy.h"
#include "server/core/operations/tokens.h"
#include <stdlib.h>
#include <string.h>

enum { OFFER_MS = 3600 * 1000 };

typedef Covey__V1__RenameStorageVolumeRequest Request;

/* ---- the run: its member sends the volume to whoever comes for it ---- */

struct sending {
    struct op *op;
    const Request *request;
    struct volume *volume;
    Covey__Internal__V1__SendMigrationRequest *out;
    bool taken; /* the offer was used inside of this cluster */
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
    if (volume_find(sql, &filter, arena, volume, err) != STATUS_OK || slash == NULL) {
        return (int)err->code;
    }
    return volume_snapshot_load(sql, (*volume)->id, slash + 1, arena, snapshot, err);
}

static Covey__Internal__V1__MigrationSnapshot *describe(const struct volume_snapshot *snapshot,
                                                        const Covey__Internal__V1__VolumeSpec *of, struct arena *arena)
{
    Covey__Internal__V1__MigrationSnapshot *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__migration_snapshot__init(out);
    out->name = (char *)snapshot->name;
    out->created_at = snapshot->created_ns;
    out->expires_at = snapshot->expires_ns;
    out->volume = volume_snapshot_spec(snapshot, of, arena);
    out->settings = volume_settings_message(&snapshot->config, snapshot->description, arena);
    out->was = arena_alloc(arena, sizeof *out->was); /* LXD tells the settings of such a snapshot there, too */
    covey__v1__instance_snapshot__init(out->was);
    out->was->config = settings_to_map(&snapshot->config, &covey__v1__instance_snapshot__config_entry__descriptor,
                                       &out->was->n_config, arena);
    return out;
}

static int read_sending(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    const struct volume_filter filter = {.pool = in->request->from_pool,
                                         .project = project_or_default(in->request->project),
                                         .name = in->request->old_name,
                                         .member = op_member(in->op)};
    struct volume_snapshot *snapshot = NULL;
    struct volume_snapshot *list = NULL;
    size_t count = 0;
    int64_t left = 0;
    in->out = arena_alloc(arena, sizeof *in->out);
    covey__internal__v1__send_migration_request__init(in->out);
    in->out->custom = true;
    if (find_offered(sql, filter, arena, &in->volume, &snapshot, err) != STATUS_OK ||
        volume_spec(sql, in->volume, arena, &in->out->volume, err) != STATUS_OK ||
        sql_get_int(sql, &left, err, "SELECT count(*) FROM tokens WHERE uuid = ?1", "s", op_uuid(in->op)) !=
            STATUS_OK) {
        return (int)err->code;
    }
    in->taken = in->request->push->operation[0] == '\0' && left == 0;
    if (snapshot != NULL) {
        in->out->volume = volume_snapshot_spec(snapshot, in->out->volume, arena);
        in->out->settings = volume_settings_message(&snapshot->config, snapshot->description, arena);
        return STATUS_OK;
    }
    in->out->settings = volume_settings_message(&in->volume->config, in->volume->description, arena);
    const struct volume_snapshot_filter all = {.volume = in->volume->id, .operation = ""};
    int status = in->request->volume_only ? STATUS_OK : volume_snapshots_load(sql, &all, arena, &list, &count, err);
    in->out->snapshots = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        in->out->snapshots[in->out->n_snapshots++] = describe(&list[i], in->out->volume, arena);
    }
    return status;
}

static int send_held(struct sending *in, Covey__Internal__V1__MigrationSession *session, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    /* Whoever held it may have changed it. */
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_sending, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->out->session = session;
    return agent_call_leading(the_daemon, in->volume->member, "SendMigration", &in->out->base, &answer,
                              op_arena(in->op), VOLUME_COPY_MS, err);
}

/* The volume is held only once the other side is there: a client that copies within the cluster may delete it at once. */
static int send_to(struct sending *in, struct error *err)
{
    struct settings secrets = {0};
    ProtobufCMessage *answer = NULL;
    const Covey__V1__MigrationTarget *push = in->request->push;
    settings_from_map(&secrets, push->websockets, push->n_websockets, op_arena(in->op));
    Covey__Internal__V1__MigrationSession *session = migration_session(in->op, &secrets);
    session->url = push->operation;
    session->certificate = push->certificate;
    session->sends = true;
    migration_may_be_cancelled(in->op, in->volume->member);
    int status = agent_call_leading(the_daemon, in->volume->member, "OpenMigration", &session->base, &answer,
                                    op_arena(in->op), MIGRATION_OPEN_MS, err);
    if (status != STATUS_OK) {
        struct error why = ERROR_INIT;
        const bool read = daemon_read(the_daemon, DB_LINEARIZABLE, read_sending, in, NULL, &why) == STATUS_OK;
        if ((read && in->taken) || why.code == STATUS_NOT_FOUND) { /* it was copied, and may have been deleted since */
            *err = (struct error)ERROR_INIT;
            return STATUS_OK;
        }
        return status;
    }
    const int64_t id = in->volume->id;
    if (busy_enter(BUSY_VOLUME, id, "copy", "copy", err) != STATUS_OK) {
        return (int)err->code;
    }
    status = send_held(in, session, err);
    busy_leave(BUSY_VOLUME, id);
    return status;
}

static int write_over(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM tokens WHERE uuid = ?1", "s", ud);
}

static int send_run(struct op *op, struct error *err)
{
    struct sending in = {.op = op};
    struct error over = ERROR_INIT;
    in.request = (const Request *)op_request(op, &covey__v1__rename_storage_volume_request__descriptor, err);
    if (in.request == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_sending, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = send_to(&in, err);
    if (op_write(op, "over", write_over, (void *)op_uuid(op), NULL, &over) != STATUS_OK) {
        log_info("volume.offer", "operation=%s error=\"%s\"", op_uuid(op), over.text); /* it goes by its time */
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
    const char *secret; /* NULL: another server waits */
    bool volume_only;
    struct op_spec *op;
};

static int prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct offer *in = ud;
    struct volume *volume = NULL;
    struct volume_snapshot *snapshot = NULL;
    int64_t until_ns = time_unix_ns() + OFFER_MS * INT64_C(1000000);
    if (find_offered(sql, in->filter, in->arena, &volume, &snapshot, err) != STATUS_OK ||
        volume_check_copy(sql, volume, err) != STATUS_OK ||
        volume_op_place(sql, uuid, in->op, volume->member, err) != STATUS_OK || in->secret == NULL) {
        return (int)err->code;
    }
    json_t *what = json_pack("{s:s, s:s, s:s, s:s, s:b}", "pool", volume->pool, "project", volume->project, "name",
                             in->filter.name, "location", daemon_clustered(the_daemon) ? volume->member_name : "",
                             "volume_only", in->volume_only);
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
    struct settings secrets = {0};
    stored.push = migration_target(request->push, &secrets, in.arena, err);
    if (stored.push == NULL) {
        return (int)err->code;
    }
    struct op_spec op = {.kind = request->push != NULL ? &push_kind : &offer_kind,
                         .project = filter->project,
                         .resources_json = volume_resources(filter, in.arena),
                         .request = &stored.base,
                         .prepare = prepare,
                         .ud = &in};
    if (request->push == NULL) {
        in.secret = settings_get(&secrets, "control");
        op.metadata_json = migration_secrets_text(&secrets, in.arena);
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

/* ---- the other request ---- */

static const char *secret_of(const Covey__V1__StorageVolumeSource *source)
{
    for (size_t i = 0; i < source->n_secrets; i++) {
        if (strcmp(source->secrets[i]->key, "control") == 0) {
            return source->secrets[i]->value;
        }
    }
    return "";
}

struct known {
    const char *secret;
    int64_t count;
};

static int read_known(struct sql *sql, void *ud, struct error *err)
{
    struct known *in = ud;
    char hash[65];
    sha256_hex(in->secret, strlen(in->secret), hash);
    return sql_get_int(sql, &in->count, err, "SELECT count(*) FROM tokens WHERE kind = ?1 AND secret_sha256 = ?2", "is",
                       (int64_t)TOKEN_VOLUME, hash);
}

bool volume_offer_known(const Covey__V1__StorageVolumeSource *source)
{
    struct known in = {.secret = secret_of(source)};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_known, &in, NULL, ERROR_IGNORED) == STATUS_OK && in.count > 0;
}

int volume_offered(struct sql *sql, const Covey__V1__StorageVolumeSource *source, struct arena *arena,
                   Covey__V1__StorageVolumeSource **out, struct error *err)
{
    char hash[65], *text = NULL;
    const char *secret = secret_of(source);
    sha256_hex(secret, strlen(secret), hash);
    int status = sql_get_text(sql, &text, err, "SELECT request FROM tokens WHERE kind = ?1 AND secret_sha256 = ?2",
                              "is", (int64_t)TOKEN_VOLUME, hash);
    if (status == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_ABORTED, "The offer of the volume was used already");
    }
    json_t *what = status == STATUS_OK ? json_loads(text, 0, NULL) : NULL;
    free(text);
    if (what == NULL) {
        return status != STATUS_OK ? status : error_set(err, STATUS_INTERNAL, "The offer of a volume is not valid");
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
    return status == STATUS_OK ? sql_exec(sql, err, "DELETE FROM tokens WHERE uuid = ?1", "s", uuid) : status;
}

void volume_offer_register(void)
{
    op_register(&offer_kind);
    op_register(&push_kind);
}
