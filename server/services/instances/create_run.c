/* The run of an operation that creates an instance: it fetches the image, lets the member make the volume and sets phase 0; when a step fails, volume
 * and row go again. Each step may be repeated by a new leader. */
#include "admission.h"
#include "backup_source.h"
#include "create.h"
#include "migration.h"
#include "server/cluster/cluster.h"
#include "server/services/volumes/migration.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

enum { ADDRESSES_MAX = 64 };

struct holders {
    const struct instance *instance;
    const char *fingerprint;
    bool here;
    char *addresses[ADDRESSES_MAX];
    size_t count;
    struct arena *arena;
};

static int read_holders(struct sql *sql, void *ud, struct error *err)
{
    struct holders *in = ud;
    in->count = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT nodes.id, nodes.address FROM images_nodes JOIN images ON images.id "
                                   "= image_id JOIN nodes ON nodes.id = node_id"
                                   " WHERE images.fingerprint = ?1 ORDER BY nodes.id",
                                   "s", in->fingerprint);
    while (sql_next(s)) {
        if ((uint64_t)sql_int(s, 0) == in->instance->member) {
            in->here = true;
        } else if (in->count < ADDRESSES_MAX && member_online(the_daemon, (uint64_t)sql_int(s, 0))) {
            in->addresses[in->count++] = arena_strdup(in->arena, sql_text(s, 1));
        }
    }
    return sql_done(s, err);
}

static int write_holder(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct holders *in = ud;
    return sql_exec(sql, err,
                    "INSERT INTO images_nodes (image_id, node_id) SELECT id, ?2 FROM images WHERE fingerprint = ?1"
                    " AND NOT EXISTS (SELECT 1 FROM images_nodes WHERE image_id = images.id AND node_id = ?2)",
                    "si", in->fingerprint, (int64_t)in->instance->member);
}

int instance_fetch_image(struct op *op, const struct instance *instance, const char *fingerprint, struct error *err)
{
    struct holders in = {.instance = instance, .fingerprint = fingerprint, .arena = op_arena(op)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_holders, &in, NULL, err);
    if (status != STATUS_OK || in.here) {
        return status;
    }
    if (in.count == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Image not available on any online node");
    }
    Covey__Internal__V1__PullImageRequest request = COVEY__INTERNAL__V1__PULL_IMAGE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.fingerprint = (char *)fingerprint;
    request.addresses = in.addresses;
    request.n_addresses = in.count;
    status = agent_call(the_daemon, instance->member, "PullImage", &request.base, &answer, op_arena(op),
                        INSTANCE_CREATE_MS, err);
    return status == STATUS_OK ? op_write(op, "image", write_holder, &in, NULL, err) : status;
}

struct created {
    struct op *op;
    struct incomings coming; /* snapshots from another server */
    const struct instance *instance;
    const Covey__Internal__V1__TakenMigration *taken; /* from another server; NULL */
    const Covey__Internal__V1__InstanceKeys *keys;    /* what its host has decided; NULL: an earlier run has heard it */
};

static int write_created(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct created *in = ud;
    const struct instance *instance = in->instance;
    const char *image = settings_get(&instance->own.config, "volatile.base_image");
    int status = sql_exec(sql, err, "UPDATE instances SET phase = 0, operation = '' WHERE id = ?1 AND phase = 1", "i",
                          instance->id);
    for (size_t i = 0; status == STATUS_OK && in->keys != NULL && i < in->keys->n_volatile_; i++) {
        status = config_put(sql, instance->id, in->keys->volatile_[i]->key, in->keys->volatile_[i]->value, err);
    }
    status = status == STATUS_OK ? incomings_store(sql, &in->coming, instance->id, op_uuid(in->op), err) : status;
    status = status == STATUS_OK
                 ? migration_store_settings(sql, instance->id, &in->coming, in->taken, op_arena(in->op), err)
                 : status;
    status = status == STATUS_OK ? copy_source_done(sql, instance, err) : status;
    if (status == STATUS_OK && image != NULL) {
        status = sql_exec(sql, err, "UPDATE images SET last_use_date = ?2 WHERE fingerprint = ?1", "si", image,
                          time_unix_ns());
    }
    return status;
}

static int write_failed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct instance *instance = ud;
    return sql_exec(sql, err, "UPDATE instances SET phase = 2, operation = '' WHERE id = ?1 AND phase = 1", "i",
                    instance->id);
}

/* Nothing may stay: marked first, so that the sweep goes on when the member cannot be reached now. */
static void clean_up(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec)
{
    struct error err = ERROR_INIT;
    if (op_write(op, "failed", write_failed, (void *)instance, NULL, &err) != STATUS_OK ||
        instance_remove_failed(instance, spec, op, &err) != STATUS_OK) {
        log_warn("instance.create", "instance=%s error=\"cleaning up: %s\"", instance->name, err.text);
    }
}

/* ---- an image of another server: the instance is judged again when it is here ---- */

struct late {
    struct creation work;
    struct op_spec op;
    const char *uuid;
};

static int insert_late(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct late *in = ud;
    return creation_prepare(sql, &in->work, in->uuid, err);
}

static int bring_image(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    Covey__V1__CreateInstanceRequest here = *request;
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    struct late late = {.work = {.arena = op_arena(op),
                                 .request = &here,
                                 .project = request->project,
                                 .clustered = daemon_clustered(the_daemon),
                                 .admin = true},
                        .uuid = op_uuid(op)};
    bool made = false;
    int status = remote_image_bring(op, request, &source, &made, err);
    if (status != STATUS_OK || made) {
        return status;
    }
    here.source = &source;
    late.work.op = &late.op;
    snprintf(late.work.name, sizeof late.work.name, "%s", request->name);
    if (request->target[0] == '@') {
        late.work.place.group = request->target + 1;
    } else if (target_resolve(the_daemon, request->target, &late.work.place.target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (late.work.place.target == 0 && scriptlet_configured()) {
        late.work.place.named = op_member(op); /* it was asked when the operation began */
    }
    creation_note_members(&late.work);
    return op_write(op, "insert", insert_late, &late, NULL, err);
}

static int write_coming(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct created *in = ud;
    if (admission_check_snapshots(sql, in->instance, in->coming.count, op_arena(in->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    return copies_give_up(sql, instance_uuid(in->instance), err) == STATUS_OK /* of runs before this one */
               ? incomings_note(sql, &in->coming, in->instance, op_uuid(in->op), err)
               : (int)err->code;
}

static int receive(struct created *in, const Covey__V1__InstanceSource *source, Covey__Internal__V1__InstanceSpec *spec,
                   struct error *err)
{
    const Covey__Internal__V1__MigrationOffer *offer = NULL;
    const uint64_t member = in->instance->member;
    if (migration_open(in->op, member, source, &offer, err) != STATUS_OK) {
        return err->code;
    }
    if (!source->instance_only && !source->container_only) {
        incomings_of_offer(&in->coming, offer, op_arena(in->op));
    }
    char id[37], step[48];
    uuid_new(id);
    snprintf(step, sizeof step, "coming-%s", id); /* each run has snapshots of its own */
    int status = op_write(in->op, step, write_coming, in, NULL, err);
    status = status == STATUS_OK ? migration_take(in->op, member, spec, &in->coming, NULL, &in->taken, err) : status;
    in->keys = status == STATUS_OK ? in->taken->keys : NULL;
    return status;
}

static int create_stopped(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int status = source_is_remote(request->source) ? bring_image(op, request, err) : STATUS_OK;
    status = status == STATUS_OK ? instance_find(request->project, request->name, op_arena(op), &instance, &spec, err)
                                 : status;
    if (status == STATUS_OK && instance->phase == PHASE_CREATED) { /* an earlier run came this far */
        if (source_is_migration(request->source)) {
            migration_settle(op, instance->member, true);
        }
        return STATUS_OK;
    }
    if (status == STATUS_OK && strcmp(instance->operation, op_uuid(op)) != 0) {
        status = error_set(err, STATUS_ABORTED, "Failed creating instance"); /* an earlier run failed and cleaned up */
    }
    if (status != STATUS_OK || (status = instance_enter(instance->id, "create", false, err)) != STATUS_OK) {
        return status;
    }
    const char *image =
        source_is_image(request->source) ? settings_get(&instance->own.config, "volatile.base_image") : NULL;
    struct created created = {.op = op, .instance = instance};
    spec->operation = (char *)op_uuid(op);
    Covey__Internal__V1__VolumeSpec *volume = NULL; /* of a copy */
    status = image != NULL ? instance_fetch_image(op, instance, image, err) : STATUS_OK;
    if (status == STATUS_OK && source_is_copy(request->source)) {
        status = copy_source_bring(op, instance, spec, request->source, &volume, err);
    }
    const bool backup = source_is_backup(request->source);
    if (status == STATUS_OK && backup) {
        status = backup_source_bring(op, instance, spec, request->source->source, err);
    }
    if (status == STATUS_OK && source_is_migration(request->source)) {
        status = receive(&created, request->source, spec, err);
    } else if (status == STATUS_OK) {
        Covey__Internal__V1__CreateInstanceRequest create = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
        ProtobufCMessage *answer = NULL;
        create.spec = spec;
        create.image = (char *)(image != NULL ? image : "");
        create.source = volume;
        create.backup = backup ? request->source->source : "";
        status = agent_call(the_daemon, instance->member, "CreateInstance", &create.base, &answer, op_arena(op),
                            backup ? INSTANCE_MOVE_MS : INSTANCE_CREATE_MS, err);
        created.keys = (const Covey__Internal__V1__InstanceKeys *)answer;
    }
    status = status == STATUS_OK ? op_write(op, "created", write_created, &created, NULL, err) : status;
    if (created.taken != NULL) {
        migration_settle(op, instance->member, status == STATUS_OK);
    }
    if (status == STATUS_OK) {
        volume_describe(instance_url(op_arena(op), "instances", instance->project, instance->name), instance->project);
        const bool copied = source_is_copy(request->source);
        if (copied || backup) {
            copies_remove_later(instance_uuid(instance)); /* what came from another member */
        }
        if (copied || source_is_migration(request->source)) {
            instance_names_follow(instance->id); /* its snapshots came with it */
        }
        instance_event("instance-created", instance, op_requestor(op), "{\"type\":\"container\"}");
    } else if (status != STATUS_UNKNOWN && !err->not_leader) {
        clean_up(op, instance, spec);
    }
    instance_leave(instance->id);
    return status;
}

/* With the instance held. */
static int start_held(struct op *op, int64_t id, const Covey__V1__CreateInstanceRequest *request,
                      struct instance **instance, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(request->project, request->name, op_arena(op), instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((*instance)->id != id || (*instance)->phase != PHASE_CREATED) {
        return error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    if ((*instance)->member_state == MEMBER_EVACUATED) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
    }
    spec->operation = (char *)op_uuid(op);
    if (instance_start(op, *instance, spec, op_arena(op), err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event("instance-started", *instance, op_requestor(op), NULL);
    return STATUS_OK;
}

/* When this fails the instance stays, stopped. */
static int start_created(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    struct instance *instance = NULL;
    if (instance_find(request->project, request->name, op_arena(op), &instance, NULL, err) != STATUS_OK ||
        instance_enter(instance->id, "start", false, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t id = instance->id;
    const int status = start_held(op, id, request, &instance, err);
    instance_leave(id);
    if (status == STATUS_OK) {
        snapshot_at_start(op, instance);
    }
    return status;
}

static int create_run(struct op *op, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request =
        (const Covey__V1__CreateInstanceRequest *)op_request(op, &covey__v1__create_instance_request__descriptor, err);
    if (request == NULL || create_stopped(op, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return request->start ? start_created(op, request, err) : STATUS_OK;
}

const struct op_kind instance_create_kind = {
    .type = KIND_CREATE, .description = "Creating instance", .class = OP_TASK, .run = create_run};
const struct op_kind instance_restore_kind = {
    .type = KIND_BACKUP_RESTORE, .description = "Restoring backup", .class = OP_TASK, .run = create_run};
const struct op_kind instance_pushed_kind = {.type = KIND_CREATE_PUSHED,
                                             .description = "Creating instance",
                                             .class = OP_WEBSOCKET,
                                             .may_cancel = true,
                                             .run = create_run};
