/* Rebuilds a stopped instance. It gets a new root volume, from an image or empty, and keeps its name, settings and
 * devices. One transaction switches it over, so a crash leaves either the former root or the new one. On the leader. */
#include "proto/core/hint.h"
#include "rebuild_options.h"
#include "server/core/base/data_guard.h"
#include "server/model/instances/image_requirements.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/sql_values.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/admission_audit.h"
#include "server/services/instances/admission/by_type.h"
#include "server/services/instances/admission/requirements.h"
#include "server/services/instances/create/create.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/instances/run/halted.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/replica_rows.h"

#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include <stdlib.h>
#include <string.h>

/* Of the stored request. The image "" is an empty root, or one to download. The options may be empty. Requests
 * of version 0.5 end before the options or before the instance's ID. */
enum { ARG_PROJECT, ARG_NAME, ARG_IMAGE, ARG_VOLUME, ARG_OPTIONS, ARG_INSTANCE, ARG_COUNT };

struct rebuild {
    struct arena *arena;
    struct op *op;
    const char *image, *volume;
    const struct instance *instance;
    const Covey__Internal__V1__InstanceSpec *spec; /* before the rebuild */
    struct transfer transfer;
    const Covey__V1__InstanceSource *source;
    bool discards_data;
    struct spec own; /* the settings with the new image, from read_admitted() */
};

/* ---- steps ---- */

/* An application that has volumes gets only a new program: rebuild_check_data() refuses data on its root disk. */
static int guard_root(struct sql *sql, const struct rebuild *in, struct error *err)
{
    const bool has_image = *in->image != '\0' || rebuild_is_remote(in->source);
    const bool keeps_data = settings_get(&in->instance->own.config, OCI_INSTANCE_KEY) != NULL &&
                            in->spec->n_volumes > 0 && has_image && !in->discards_data;
    return keeps_data ? STATUS_OK : data_guard_instance(sql, in->instance->id, LOSS_REBUILD, err);
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct rebuild *in = ud;
    return transfer_record(sql, &in->transfer, err);
}

/* The instance's own settings with the keys and the requirements of the new image, admitted. */
static int compose_settings(struct sql *sql, const struct rebuild *in, struct instance **now, struct spec *own,
                            struct error *err)
{
    struct image_record image = {0};
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    source.fingerprint = (char *)in->image;
    if (in->source != NULL && !rebuild_is_remote(in->source)) {
        source.project = in->source->project;
    }
    if (guard_root(sql, in, err) != STATUS_OK ||
        instance_load_id(sql, in->instance->id, in->arena, now, err) != STATUS_OK ||
        (*in->image != '\0' && image_find(sql, (*now)->project_id, &source, in->arena, &image, err) != STATUS_OK) ||
        (*in->image != '\0' && source_check_type("image", image.type, (*now)->type, err) != STATUS_OK)) {
        return (int)err->code;
    }
    struct instance next = **now;
    next.own = (struct spec){0};
    spec_overlay(&next.own, &(struct spec){.devices = (*now)->own.devices}, in->arena);
    for (size_t i = 0; i < (*now)->own.config.count; i++) {
        const struct setting *setting = &(*now)->own.config.items[i];
        if (!str_prefix(setting->key, "image.")) {
            settings_set(&next.own.config, setting->key, setting->value, in->arena);
        }
    }
    for (size_t i = 0; i < image.properties.count; i++) {
        const struct setting *property = &image.properties.items[i];
        char *key = arena_printf(in->arena, "image.%s", property->key);
        if (strlen(key) <= SETTING_KEY_MAX) {
            settings_set(&next.own.config, key, property->value, in->arena);
        }
    }
    settings_set(&next.own.config, "volatile.base_image", in->image, in->arena);
    const struct admission admission = {.change = "instance rebuild", .now = *now, .next = &next};
    if (image_requirements_fulfill(sql, &next, in->arena, err) != STATUS_OK ||
        admission_check(sql, &admission, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *own = next.own;
    return STATUS_OK;
}

static int read_admitted(struct sql *sql, void *ud, struct error *err)
{
    struct rebuild *in = ud;
    struct instance *now = NULL;
    return compose_settings(sql, in, &now, &in->own, err);
}

static int store_image(struct sql *sql, const struct rebuild *in, struct error *err)
{
    struct instance *now = NULL;
    struct spec own = {0};
    if (compose_settings(sql, in, &now, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return spec_replace(sql, "instance", now->id, &now->own, &own, err);
}

static int write_switch(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct rebuild *in = ud;
    const int64_t id = in->instance->id;
    const Covey__Internal__V1__InstanceKeys *keys = in->transfer.keys;
    /* The instance has never run with this root, so its templates apply as to a new one. */
    if (sql_exec(sql, err,
                 "UPDATE instances SET volume = ?2, last_use_date = 0 WHERE id = ?1 AND phase = " SQL_PHASE_CREATED,
                 "is", id, in->volume) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_changes(sql) != 1) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    if (store_image(sql, in, err) != STATUS_OK || data_origin_store(sql, DATA_OF_INSTANCE, id, "", err) != STATUS_OK ||
        saved_state_forget(sql, in->instance, err) != STATUS_OK ||
        replicas_mark(sql, &(struct replica_filter){.instance = id}, REPLICA_OUTDATED, err) != STATUS_OK ||
        content_change_mark_instance(sql, id, err) != STATUS_OK ||
        config_put(sql, id, "volatile.apply_template", *in->image != '\0' ? "create" : NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; keys != NULL && i < keys->n_volatile_; i++) {
        if (config_put(sql, id, keys->volatile_[i]->key, keys->volatile_[i]->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (admission_refuse_application_options(&in->instance->own.devices, ERROR_IGNORED) != STATUS_OK) {
        admission_audit_request(); /* It may have ceased to be an application. */
    }
    if (transfer_claim(sql, &in->transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_add(sql, instance_owner(in->instance), VOLUME_ROOT, in->instance->member, in->spec->volume, "", err);
}

/* ---- the run; the instance is locked ---- */

static int make_root(struct rebuild *in, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *next = arena_alloc(in->arena, sizeof *next);
    struct settings config = {0};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_admitted, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *next = *in->spec;
    settings_from_map(&config, next->config, next->n_config, in->arena);
    settings_set(&config, REQUIRED_CGROUP_KEY, settings_get(&in->own.config, REQUIRED_CGROUP_KEY), in->arena);
    next->config = settings_to_map(&config, &covey__internal__v1__instance_spec__config_entry__descriptor,
                                   &next->n_config, in->arena);
    next->volume = in->transfer.id;
    next->operation = (char *)op_uuid(in->op);
    transfer_init(&in->transfer, in->op);
    snprintf(in->transfer.id, sizeof in->transfer.id, "%s", in->volume); /* all runs build the same volume */
    root_transfer_to(&in->transfer, in->instance, next);
    transfer_from_image(&in->transfer, in->image);
    if (op_write(in->op, "rebuild", write_begin, in, NULL, err) != STATUS_OK ||
        (*in->image != '\0' && instance_fetch_image(in->op, in->instance, in->image, err) != STATUS_OK) ||
        transfer_run(&in->transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("rebuild:made");
    return op_write(in->op, "rebuilt", write_switch, in, NULL, err);
}

static int rebuild_locked(struct rebuild *in, struct error *err)
{
    if (str_eq(in->spec->volume, in->volume)) {
        return STATUS_OK; /* an earlier run came this far */
    }
    if (in->instance->phase != PHASE_CREATED || code_alive(instance_live_status(in->instance, in->spec, in->arena))) {
        return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Instance must be stopped to be rebuilt");
    }
    if (!in->discards_data && rebuild_check_data(in->op, in->instance, in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = make_root(in, err);
    if (status == STATUS_OK) {
        instance_event("instance-rebuilt", in->instance, op_requestor(in->op), NULL);
    } else if (!transfer_will_resume(err)) {
        op_write(in->op, "rebuild-not", copies_write_give_up, (void *)instance_uuid(in->instance), NULL, ERROR_IGNORED);
    }
    instance_names_follow(in->instance->id); /* the links may lead to a root that is about to be removed */
    copies_remove_later(instance_uuid(in->instance));
    return status;
}

/* Does what a rebuild can do while the instance is running. */
static int prepare_only(struct rebuild *in, struct error *err)
{
    op_set_metadata(in->op, "fingerprint", json_string(in->image));
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_admitted, in, NULL, err) != STATUS_OK ||
        (*in->image != '\0' && instance_fetch_image(in->op, in->instance, in->image, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return in->discards_data ? STATUS_OK : rebuild_check_data(in->op, in->instance, in->spec, err);
}

/* Fails if another instance has the name now. An ID of 0 is set to that of the instance. */
static int find_same(const char *project, const char *name, int64_t *id, struct arena *arena,
                     struct instance **instance, Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    if (instance_find(project, name, arena, instance, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*id != 0 && (*instance)->id != *id) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    *id = (*instance)->id;
    return STATUS_OK;
}

static int rebuild_run(struct op *op, struct error *err)
{
    const Covey__V1__StringList *list =
        (const Covey__V1__StringList *)op_request(op, &covey__v1__string_list__descriptor, err);
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (list == NULL) {
        return (int)err->code;
    }
    if (list->n_values < ARG_OPTIONS) {
        return error_set(err, STATUS_INTERNAL, "The stored request of a rebuild is invalid");
    }
    const char *project = list->values[ARG_PROJECT], *name = list->values[ARG_NAME];
    const bool has_options = list->n_values > ARG_OPTIONS && !str_empty(list->values[ARG_OPTIONS]);
    const Covey__V1__RebuildInstanceRequest *options =
        rebuild_options_read(has_options ? list->values[ARG_OPTIONS] : NULL, op_arena(op), err);
    int64_t id = list->n_values > ARG_INSTANCE ? strtoll(list->values[ARG_INSTANCE], NULL, 10) : 0;
    struct rebuild in = {.arena = op_arena(op),
                         .op = op,
                         .image = list->values[ARG_IMAGE],
                         .volume = list->values[ARG_VOLUME],
                         .source = options != NULL ? options->source : NULL,
                         .discards_data = options != NULL && options->discard_data};
    if (options == NULL || find_same(project, name, &id, op_arena(op), &instance, &spec, err) != STATUS_OK ||
        rebuild_download(op, instance, options->source, &in.image, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (options->prepare) {
        in.instance = instance;
        in.spec = spec;
        return prepare_only(&in, err);
    }
    AUTO(job_end) struct job *job = NULL;
    if (job_begin_one(JOB_REBUILD, instance->id, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The job before may have changed it. */
    int status = find_same(project, name, &id, op_arena(op), &instance, &spec, err);
    if (status == STATUS_OK && (status = instance_settle_stop(instance, spec, op_arena(op), err)) == STATUS_OK) {
        in.instance = instance;
        in.spec = spec;
        status = rebuild_locked(&in, err);
    }
    return status;
}

static const struct op_kind rebuild_kind = {
    .type = KIND_REBUILD, .description = "Rebuilding instance", .class = OP_TASK, .run = rebuild_run};

/* ---- the handler ---- */

static int check_rebuild(struct sql *sql, void *ud, struct error *err)
{
    struct rebuild *in = ud;
    struct image_record image = {0};
    int64_t snapshots = 0;
    if (sql_get_int(sql, &snapshots, err, "SELECT count(*) FROM instances_snapshots WHERE instance_id = ?1", "i",
                    in->instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    if (snapshots > 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Cannot rebuild an instance with snapshots");
        return error_hint(err, "first delete its snapshots, or create a new instance from the image");
    }
    in->image = "";
    if (rebuild_is_remote(in->source)) {
        return guard_root(sql, in, err); /* the operation admits the image when it has it */
    }
    if (str_eq(in->source->type, "image")) {
        if (image_find(sql, in->instance->project_id, in->source, in->arena, &image, err) != STATUS_OK ||
            source_check_type("image", image.type, in->instance->type, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->image = arena_strdup(in->arena, image.fingerprint);
    }
    return read_admitted(sql, in, err);
}

int rebuild_instance(struct rpc_call *call, const Covey__V1__RebuildInstanceRequest *request,
                     Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const char *project = project_or_default(request->project);
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct rebuild in = {
        .arena = arena, .source = request->source, .image = "", .discards_data = request->discard_data};
    char volume[37];
    if (source_check(request->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(request->source->type, "image") && !str_eq(request->source->type, "none")) {
        return error_invalid(err, "source.type",
                             "source.type: an instance can be rebuilt only from \"image\" or \"none\"");
    }
    int checks = instance_find(project, request->name, arena, &instance, &spec, err);
    if (checks == STATUS_OK) {
        checks = instance_reachable(instance, err);
    }
    if (checks == STATUS_OK && !request->prepare && code_alive(instance_live_status(instance, spec, arena))) {
        checks =
            error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Instance must be stopped to be rebuilt");
    }
    if (checks == STATUS_OK) {
        in.instance = instance;
        in.spec = spec;
        checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_rebuild, &in, NULL, err);
    }
    if (checks == STATUS_OK) {
        checks = source_places_guard_instance(instance->id, arena, err);
    }
    uuid_new(volume);
    Covey__V1__StringList stored = COVEY__V1__STRING_LIST__INIT;
    char *options = rebuild_options_write(request, arena);
    char *id = arena_printf(arena, "%lld", instance != NULL ? (long long)instance->id : 0);
    char *values[ARG_COUNT] = {
        (char *)project, request->name, (char *)in.image, volume, options != NULL ? options : "", id};
    stored.values = values;
    stored.n_values = ARG_COUNT;
    struct op_spec op = {.kind = &rebuild_kind,
                         .project = project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(arena, project, request->name),
                         .request = &stored.base};
    return op_create_checked(call, &op, checks, response, err);
}

void rebuild_register(void)
{
    op_register(&rebuild_kind);
}
