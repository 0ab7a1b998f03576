/* The operation that creates an instance. Its source fills the volumes, and one write then sets PHASE_CREATED. After a
 * failure, volumes and row are removed. A new leader may repeat every step. */
#include "create.h"
#include "server/cluster/cluster.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/quota.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/warn.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/instances/admission/admission_audit.h"
#include "server/services/instances/admission/by_type.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/transfer/arrival.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

struct snapshot_rows {
    struct arena *arena;
    int64_t instance;
    struct snapshot **list;
    size_t *count;
};

static int read_snapshot_rows(struct sql *sql, void *ud, struct error *err)
{
    const struct snapshot_rows *in = ud;
    return snapshots_load(sql, &(struct snapshot_filter){.instance = in->instance}, in->arena, in->list, in->count,
                          err);
}

int creation_load_snapshots(struct op *op, const struct instance *instance, struct snapshot **list, size_t *count,
                            struct error *err)
{
    struct snapshot_rows in = {op_arena(op), instance->id, list, NULL};
    in.count = count;
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_snapshot_rows, &in, NULL, err);
}

int creation_keep_snapshots(struct sql *sql, const struct instance *instance, struct error *err)
{
    const int status = copies_give_up(sql, instance_uuid(instance), err);
    if (status != STATUS_OK) {
        return status;
    }
    return sql_exec(sql, err, "UPDATE instances_snapshots SET operation = '', source_id = 0 WHERE instance_id = ?1",
                    "i", instance->id);
}

struct filling {
    struct transfer transfer;
    const struct instance *instance;
    const struct instance_source *source;
    bool from_image, is_empty, overrides_profiles;
    struct new_volumes *volumes;
};

struct new_volumes *creation_volumes(const struct transfer *transfer)
{
    static_assert(offsetof(struct filling, transfer) == 0);
    return ((const struct filling *)transfer)->volumes;
}

/* The instance's disks have named these volumes since its row was inserted. */
static int store_volumes(struct sql *sql, const struct filling *in, struct error *err)
{
    const struct instance *instance = in->instance;
    struct arena *arena = in->volumes->arena;
    struct instance *now = NULL;
    if (in->volumes->count == 0) {
        return STATUS_OK;
    }
    if (new_volumes_store(sql, in->volumes, NULL, err) != STATUS_OK ||
        instance_load_id(sql, instance->id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    new_volumes_bind(in->volumes, &now->expanded.devices);
    const struct device_set others =
        volumes_other_devices(&now->expanded.devices, new_volumes_list(in->volumes), in->volumes->count, arena);
    const struct device_set disks = devices_changed(&others, &now->expanded.devices, arena);
    if (volumes_check_devices(sql, now->project_id, now->member, &disks, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disks_store(sql, now->id, &now->expanded.devices, err);
}

/* The default of oci.streams serves applications of earlier versions and their copies, so a new one gets the key. */
static int choose_streams(struct sql *sql, const struct filling *in, struct error *err)
{
    const bool sets = in->from_image && settings_get(&in->instance->expanded.config, "oci.streams") == NULL;
    return sets ? config_put(sql, in->instance->id, "oci.streams", "unattended", err) : STATUS_OK;
}

static int end_creating(struct sql *sql, int64_t id, enum instance_phase phase, struct error *err)
{
    return sql_exec(sql, err, "UPDATE instances SET phase = ?2, operation = '' WHERE id = ?1 AND phase = ?3", "iii", id,
                    (int64_t)phase, (int64_t)PHASE_CREATING);
}

/* Only the host has found out whether the container is an application. A copy keeps what its original has stored. */
static int check_application_options(struct sql *sql, const struct filling *in, struct error *err)
{
    struct error refusal = ERROR_INIT;
    int64_t is_application = 0;
    if (admission_refuse_application_options(&in->instance->own.devices, &refusal) == STATUS_OK) {
        return STATUS_OK;
    }
    if (sql_get_int(sql, &is_application, err,
                    "SELECT count(*) FROM instances_config WHERE instance_id = ?1 AND key = ?2 AND value <> ''", "is",
                    in->instance->id, OCI_INSTANCE_KEY) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_application == 0 && (in->from_image || in->is_empty)) {
        *err = refusal;
        return (int)err->code;
    }
    if (is_application == 0) {
        admission_audit_request();
    }
    return STATUS_OK;
}

static int write_created(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct filling *in = ud;
    const struct instance *instance = in->instance;
    const Covey__Internal__V1__InstanceKeys *keys = in->transfer.keys;
    const char *image = settings_get(&instance->own.config, "volatile.base_image");
    if (end_creating(sql, instance->id, PHASE_CREATED, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; keys != NULL && i < keys->n_volatile_; i++) {
        const char *key = keys->volatile_[i]->key, *value = keys->volatile_[i]->value;
        if (config_put(sql, instance->id, key, value, err) != STATUS_OK ||
            (str_eq(key, OCI_INSTANCE_KEY) && !str_empty(value) && choose_streams(sql, in, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    if (check_application_options(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->overrides_profiles) { /* the snapshots of a copy within the cluster have rows already, with the profiles */
        root_transfer_set_profiles(&in->transfer, instance->profiles, instance->profile_count);
    }
    if (store_volumes(sql, in, err) != STATUS_OK ||
        root_transfer_store(sql, &in->transfer, instance->id, err) != STATUS_OK ||
        arrival_store(sql, &in->transfer, err) != STATUS_OK ||
        data_origin_store(sql, DATA_OF_INSTANCE, instance->id, in->transfer.identity, err) != STATUS_OK ||
        (in->source->complete != NULL && in->source->complete(sql, &in->transfer, instance->id, err) != STATUS_OK) ||
        creation_keep_snapshots(sql, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (image == NULL) {
        return STATUS_OK;
    }
    return sql_exec(sql, err, "UPDATE images SET last_use_date = ?2 WHERE fingerprint = ?1", "si", image,
                    time_unix_ns());
}

static int write_failed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return end_creating(sql, ((const struct instance *)ud)->id, PHASE_DELETING, err);
}

/* The row is marked first, so that the sweep continues if this is interrupted. */
static void remove_failed(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec)
{
    struct error err = ERROR_INIT;
    if (op_write(op, "failed", write_failed, (void *)instance, NULL, &err) != STATUS_OK ||
        instance_remove_failed(instance, spec, op, &err) != STATUS_OK) {
        log_warn("instance.create", "instance=%s error=\"cleaning up: %s\"", instance->name, err.text);
    }
}

static void report_sharing(struct op *op, const struct instance *instance)
{
    const struct disk_user user = {instance->id, instance->project_id, instance->member};
    const char *text = namesakes_describe_sharing(&user, &instance->expanded.devices, op_arena(op));
    if (text != NULL) {
        op_warn(op, "%s", text);
    }
}

static int fill_locked(struct op *op, const Covey__V1__InstanceSource *from, const struct instance *instance,
                       Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    const struct instance_source *source = source_find(from);
    struct new_volumes volumes = {op_arena(op), instance->project, instance->name, source == &source_backup};
    struct filling in = {.instance = instance,
                         .volumes = &volumes,
                         .source = source,
                         .from_image = str_eq(from != NULL ? from->type : "", "image"),
                         .is_empty = from == NULL || str_eq(from->type, "none"),
                         .overrides_profiles = from != NULL && from->override_snapshot_profiles};
    spec->operation = (char *)op_uuid(op);
    transfer_init(&in.transfer, op);
    root_transfer_to(&in.transfer, instance, spec);
    in.transfer.arrives = true;
    struct quota_write write = {instance->project, "instance creation", write_created, &in};
    struct settings generated = {0}; /* stays empty: the row has its MAC addresses */
    const bool created = instance_nics_propose(NULL, instance, &generated, op_arena(op), err) == STATUS_OK &&
                         source->fill(&in.transfer, instance, from, err) == STATUS_OK &&
                         root_transfer_discard_state(&in.transfer, instance, err) == STATUS_OK &&
                         op_end_cancellation(op, err) == STATUS_OK &&
                         op_write(op, "created", quota_write, &write, NULL, err) == STATUS_OK;
    transfer_finish(&in.transfer, created);
    if (!created) {
        if (!transfer_will_resume(err)) {
            remove_failed(op, instance, spec);
        }
        if (err->code == STATUS_RESOURCE_EXHAUSTED && daemon_clustered(the_daemon)) {
            error_prefix(err, "Failed creating instance on cluster member \"%s\"", instance->member_name);
        }
        return (int)err->code;
    }
    volume_describe(instance_url(op_arena(op), "instances", instance->project, instance->name), instance->project);
    new_volumes_finish(&volumes);
    report_sharing(op, instance);
    if (source->leaves_files || volumes.count > 0) {
        copies_remove_later(instance_uuid(instance));
    }
    if (source->links_snapshots) {
        instance_names_follow(instance->id);
    }
    instance_event("instance-created", instance, op_requestor(op),
                   arena_printf(op_arena(op), "{\"type\":\"%s\"}", instance_type_name(instance->type)));
    return STATUS_OK;
}

/* The commit that created the operation has confirmed this leader since the request arrived, so the read needs
 * no further round to the voters. A download may have taken minutes, after which that no longer holds. */
static int find_new_instance(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct instance **instance,
                             Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    db_thread_confirmed(!op_taken_up(op) && source_find(request->source)->download == NULL);
    const int status = instance_find(request->project, request->name, op_arena(op), instance, spec, err);
    db_thread_confirmed(false);
    return status;
}

static int create_stopped(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    const struct instance_source *source = source_find(request->source);
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (source == NULL) {
        return error_set(err, STATUS_INTERNAL, "The stored request has an unknown source type");
    }
    if ((source->download != NULL && source->download(op, request, err) != STATUS_OK) ||
        find_new_instance(op, request, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance->phase == PHASE_CREATED) {
        if (source->resume_created != NULL) {
            source->resume_created(op, instance);
        }
        return STATUS_OK;
    }
    if (strcmp(instance->operation, op_uuid(op)) != 0) { /* an earlier run has failed and cleaned up */
        return error_set(err, STATUS_ABORTED, "Failed creating instance");
    }
    AUTO(job_end) struct job *job = NULL;
    if (job_begin_one(JOB_CREATE, instance->id, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance->job = job;
    return fill_locked(op, request->source, instance, spec, err);
}

static int start_locked(struct op *op, int64_t id, const Covey__V1__CreateInstanceRequest *request,
                        struct instance **instance, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(request->project, request->name, op_arena(op), instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((*instance)->id != id || (*instance)->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    if ((*instance)->member_state == MEMBER_EVACUATED) {
        return error_because(err, CAUSE_MEMBER_EVACUATED, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
    }
    /* A new instance has generation 0, so a resumed launch can tell that a user has stopped it since. */
    const struct power *power = &(*instance)->power;
    if (op_taken_up(op) && power->generation > 0 && power_contradicts(power->state, POWER_START)) {
        return error_set(err, STATUS_ABORTED, "The instance was created, but a user has stopped it");
    }
    spec->operation = (char *)op_uuid(op);
    if (instance_request_start(op, POWER_START, *instance, spec, op_arena(op), err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event("instance-started", *instance, op_requestor(op), NULL);
    return STATUS_OK;
}

/* If the start fails, the instance stays and is stopped. */
static int start_created(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    struct instance *instance = NULL;
    AUTO(job_end) struct job *job = NULL;
    if (instance_find(request->project, request->name, op_arena(op), &instance, NULL, err) != STATUS_OK ||
        job_begin_one(JOB_START, instance->id, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t id = instance->id;
    const int status = start_locked(op, id, request, &instance, err);
    job_end(&job);
    if (status == STATUS_OK) {
        snapshot_at_start(op, instance);
    }
    return status;
}

int creation_run(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    if (create_stopped(op, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return request->start ? start_created(op, request, err) : STATUS_OK;
}

static int create_run(struct op *op, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request =
        (const Covey__V1__CreateInstanceRequest *)op_request(op, &covey__v1__create_instance_request__descriptor, err);
    return request != NULL ? creation_run(op, request, err) : (int)err->code;
}

const struct op_kind instance_create_kind = {.type = KIND_CREATE,
                                             .description = "Creating instance",
                                             .class = OP_TASK,
                                             .may_cancel = true,
                                             .fails_if_cancelled = true,
                                             .run = create_run};
const struct op_kind instance_restore_kind = {.type = KIND_BACKUP_RESTORE,
                                              .description = "Restoring backup",
                                              .class = OP_TASK,
                                              .may_cancel = true,
                                              .fails_if_cancelled = true,
                                              .run = create_run};
const struct op_kind instance_pushed_kind = {.type = KIND_CREATE_PUSHED,
                                             .description = "Creating instance",
                                             .class = OP_WEBSOCKET,
                                             .may_cancel = true,
                                             .run = create_run};
