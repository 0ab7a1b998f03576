/* Sending an instance to another server, and asking its member for what comes from one. The member talks to that server
 * itself. Streams can be used once: when the leader or the member dies, the migration has failed, and the user begins it
 * again. Thread: any; runs block. */
#include "migration.h"

#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "server/services/volumes/migration.h"
#include "server/services/volumes/volumes.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__MigrationSession Session;

char *migration_metadata(const Covey__V1__InstanceSource *source, struct arena *arena)
{
    struct settings secrets = {0};
    settings_from_map(&secrets, source->websockets, source->n_websockets, arena);
    return migration_secrets_text(&secrets, arena);
}

/* ---- runs ---- */

int migration_open(struct op *op, uint64_t member, const Covey__V1__InstanceSource *source,
                   const Covey__Internal__V1__MigrationOffer **out, struct error *err)
{
    struct settings secrets = {0};
    ProtobufCMessage *answer = NULL;
    settings_from_map(&secrets, source->websockets, source->n_websockets, op_arena(op));
    Session *session = migration_session(op, &secrets);
    session->url = source->operation;
    session->certificate = source->certificate;
    migration_may_be_cancelled(op, member);
    int status = agent_call_leading(the_daemon, member, "OpenMigration", &session->base, &answer, op_arena(op),
                                    MIGRATION_OPEN_MS, err);
    *out = (const Covey__Internal__V1__MigrationOffer *)answer;
    return status;
}

int migration_take(struct op *op, uint64_t member, Covey__Internal__V1__InstanceSpec *spec,
                   const struct incomings *wanted, Covey__Internal__V1__VolumeSpec *like,
                   const Covey__Internal__V1__TakenMigration **taken, struct error *err)
{
    Covey__Internal__V1__TakeMigrationRequest request = COVEY__INTERNAL__V1__TAKE_MIGRATION_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.operation = (char *)op_uuid(op);
    request.spec = spec;
    request.snapshots = incomings_request(wanted, spec, op_arena(op));
    request.n_snapshots = wanted->count;
    request.like = like;
    request.waits = true;
    int status = agent_call_leading(the_daemon, member, "TakeMigration", &request.base, &answer, op_arena(op),
                                    INSTANCE_MOVE_MS, err);
    *taken = (const Covey__Internal__V1__TakenMigration *)answer;
    return status;
}

/* Only users' keys are taken: a server of LXD has others there. */
static int store_settings(struct sql *sql, int64_t instance, const char *snapshot,
                          const Covey__Internal__V1__VolumeSettings *told, struct arena *arena, struct error *err)
{
    struct settings all = {0}, own = {0};
    if (told == NULL) {
        return STATUS_OK;
    }
    settings_from_map(&all, told->config, told->n_config, arena);
    for (size_t i = 0; i < all.count; i++) {
        if (str_prefix(all.items[i].key, "user.")) {
            settings_set(&own, all.items[i].key, all.items[i].value, arena);
        }
    }
    return volume_settings_write(sql, instance, snapshot, &own, told->description, err);
}

int migration_store_settings(struct sql *sql, int64_t instance, const struct incomings *wanted,
                             const Covey__Internal__V1__TakenMigration *taken, struct arena *arena, struct error *err)
{
    if (taken == NULL || volume_snapshots_ready(sql, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    int status = store_settings(sql, instance, NULL, taken->settings, arena, err);
    for (size_t i = 0; i < wanted->count && status == STATUS_OK; i++) {
        for (size_t k = 0; k < taken->n_snapshots && status == STATUS_OK; k++) {
            if (strcmp(taken->snapshots[k]->name, wanted->items[i].name) == 0) {
                status =
                    store_settings(sql, instance, wanted->items[i].name, taken->snapshots[k]->settings, arena, err);
            }
        }
    }
    return status;
}

/* ---- sending ---- */

struct sending {
    struct op *op;
    const Covey__V1__RenameInstanceRequest *request;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    const char *snapshot; /* "NAME/SNAPSHOT": that one goes, alone */
    struct snapshot *snapshots;
    size_t count;
    Covey__Internal__V1__VolumeSettings *settings, **snapshot_settings; /* of their volumes */
};

static int read_settings(struct sql *sql, const struct sending *in, const char *snapshot,
                         Covey__Internal__V1__VolumeSettings **out, struct error *err)
{
    struct settings config = {0};
    const char *description = "";
    struct arena *arena = op_arena(in->op);
    int status = volume_settings_read(sql, in->instance->id, snapshot, arena, &config, &description, err);
    *out = volume_settings_message(&config, description, arena);
    return status;
}

static int read_sending(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    const char *name = in->request->old_name, *slash = strchr(name, '/');
    in->snapshot = slash != NULL ? slash + 1 : NULL;
    name = slash != NULL ? arena_printf(arena, "%.*s", (int)(slash - name), name) : name;
    int status = instance_load(sql, in->request->project, name, arena, &in->instance, err);
    if (status != STATUS_OK || (status = instance_agent_spec(sql, in->instance, arena, &in->spec, err)) != STATUS_OK) {
        return status;
    }
    struct snapshot_filter filter = {.instance = in->instance->id, .operation = ""};
    status = read_settings(sql, in, in->snapshot, &in->settings, err);
    if (status != STATUS_OK || in->snapshot != NULL) {
        return status != STATUS_OK ? status
                                   : snapshot_load(sql, in->instance->id, in->snapshot, arena, &in->snapshots, err);
    }
    if (!in->request->instance_only && !in->request->container_only) {
        status = snapshots_load(sql, &filter, arena, &in->snapshots, &in->count, err);
    }
    in->snapshot_settings = arena_alloc(arena, (in->count + 1) * sizeof(void *));
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = read_settings(sql, in, in->snapshots[i].name, &in->snapshot_settings[i], err);
    }
    return status;
}

static int send_held(const struct sending *in, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    struct settings secrets = {0};
    ProtobufCMessage *answer = NULL;
    const Covey__V1__MigrationTarget *push = in->request->push;
    Covey__Internal__V1__SendMigrationRequest request = COVEY__INTERNAL__V1__SEND_MIGRATION_REQUEST__INIT;
    settings_from_map(&secrets, push->websockets, push->n_websockets, arena);
    request.session = migration_session(in->op, &secrets);
    request.session->url = push->operation;
    request.session->certificate = push->certificate;
    request.volume =
        in->snapshot != NULL ? snapshot_volume(in->snapshots->volume, in->spec, arena) : root_volume(in->spec, arena);
    request.settings = in->settings;
    request.snapshots = arena_alloc(arena, (in->count + 1) * sizeof(void *));
    for (size_t i = 0; i < in->count; i++) {
        const struct snapshot *snapshot = &in->snapshots[i];
        Covey__Internal__V1__MigrationSnapshot *one = arena_alloc(arena, sizeof *one);
        covey__internal__v1__migration_snapshot__init(one);
        one->name = (char *)snapshot->name;
        one->created_at = snapshot->created_ns;
        one->expires_at = snapshot->expires_ns;
        one->was = snapshot->was;
        one->settings = in->snapshot_settings[i];
        one->volume = snapshot_volume(snapshot->volume, in->spec, arena);
        request.snapshots[request.n_snapshots++] = one;
    }
    migration_may_be_cancelled(in->op, in->instance->member);
    return agent_call_leading(the_daemon, in->instance->member, "SendMigration", &request.base, &answer, arena,
                              INSTANCE_MOVE_MS, err);
}

static int send_run(struct op *op, struct error *err)
{
    struct sending in = {.op = op};
    in.request =
        (const Covey__V1__RenameInstanceRequest *)op_request(op, &covey__v1__rename_instance_request__descriptor, err);
    if (in.request == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_sending, &in, NULL, err) != STATUS_OK ||
        instance_enter(in.instance->id, "migrate", false, err) != STATUS_OK) {
        return err->code;
    }
    const int64_t id = in.instance->id;
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_sending, &in, NULL,
                             err); /* whoever held it may have changed it */
    status = status == STATUS_OK ? send_held(&in, err) : status;
    instance_leave(id);
    return status;
}

static const struct op_kind send_kind = {
    .type = KIND_SEND, .description = "Migrating instance", .class = OP_WEBSOCKET, .may_cancel = true, .run = send_run};
static const struct op_kind push_kind = {.type = KIND_SEND_PUSHING,
                                         .description = "Migrating instance",
                                         .class = OP_TASK,
                                         .may_cancel = true,
                                         .run = send_run};

int snapshot_send(struct rpc_call *call, const Covey__V1__RenameInstanceSnapshotRequest *request,
                  Covey__V1__Operation **out, struct error *err)
{
    Covey__V1__RenameInstanceRequest sent = COVEY__V1__RENAME_INSTANCE_REQUEST__INIT;
    sent.old_name = arena_printf(rpc_arena(call), "%s/%s", request->instance, request->old_name);
    sent.project = request->project;
    sent.push = request->push;
    sent._live_case = COVEY__V1__RENAME_INSTANCE_REQUEST___LIVE_LIVE; /* a snapshot never runs */
    return instance_send(call, &sent, out, err);
}

int instance_send(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request, Covey__V1__Operation **out,
                  struct error *err)
{
    struct arena *arena = rpc_arena(call);
    const char *project = project_or_default(request->project);
    const bool live = request->_live_case == COVEY__V1__RENAME_INSTANCE_REQUEST___LIVE__NOT_SET || request->live;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    Covey__V1__RenameInstanceRequest stored = COVEY__V1__RENAME_INSTANCE_REQUEST__INIT;
    struct settings secrets = {0};
    Covey__V1__MigrationTarget *target = migration_target(request->push, &secrets, arena, err);
    if (target == NULL) {
        return (int)err->code;
    }
    const char *slash = strchr(request->old_name, '/'); /* of a snapshot */
    const char *name = slash != NULL ? arena_printf(arena, "%.*s", (int)(slash - request->old_name), request->old_name)
                                     : request->old_name;
    int checks = instance_find(project, name, arena, &instance, &spec, err);
    checks = checks == STATUS_OK ? instance_reachable(instance, err) : checks;
    if (checks == STATUS_OK && live && code_alive(instance_live_status(instance, spec, arena))) {
        checks = error_set(err, STATUS_FAILED_PRECONDITION,
                           "Unable to perform container live migration. CRIU isn't installed on the source server");
    }
    stored.old_name = request->old_name;
    stored.project = (char *)project;
    stored.instance_only = request->instance_only;
    stored.container_only = request->container_only;
    stored.push = target;
    struct op_spec op = {.kind = request->push != NULL ? &push_kind : &send_kind,
                         .project = project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(arena, project, name),
                         .metadata_json = request->push != NULL ? NULL : migration_secrets_text(&secrets, arena),
                         .request = &stored.base};
    return instance_op(call, &op, checks, out, err);
}

void migration_register(void)
{
    op_register(&send_kind);
    op_register(&push_kind);
}
