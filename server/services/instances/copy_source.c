/* Copies of instances. The rows of the new instance's snapshots are written with its own; its member then copies their
 * volumes, or fetches them from the source's member, and makes the root of the source's. Members of a former version fetch
 * a root as a snapshot first, which is removed when the new one is made (copies.h). */
#include "copy_source.h"

#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "source.h"
#include <stdlib.h>
#include <string.h>

int copy_source_load(struct sql *sql, const char *project, const Covey__V1__InstanceSource *source, struct arena *arena,
                     struct copy_source *out, struct error *err)
{
    const char *slash = strchr(source->source, '/');
    char *name =
        slash != NULL ? arena_printf(arena, "%.*s", (int)(slash - source->source), source->source) : source->source;
    *out = (struct copy_source){0};
    if (str_empty(name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Must specify a source instance");
    }
    if (instance_load(sql, !str_empty(source->project) ? source->project : project, name, arena, &out->instance, err) !=
        STATUS_OK) {
        return err->code;
    }
    if (out->instance->phase != PHASE_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The source instance is being created or deleted");
    }
    if (slash != NULL) {
        return snapshot_load(sql, out->instance->id, slash + 1, arena, &out->snapshot, err);
    }
    struct snapshot_filter filter = {.instance = out->instance->id, .operation = ""};
    return source->instance_only || source->container_only
               ? STATUS_OK
               : snapshots_load(sql, &filter, arena, &out->others, &out->other_count, err);
}

void copy_source_profiles(const struct copy_source *from, char ***names, size_t *count)
{
    *names = from->snapshot != NULL ? from->snapshot->was->profiles : from->instance->profiles;
    *count = from->snapshot != NULL ? from->snapshot->was->n_profiles : from->instance->profile_count;
}

void copy_source_settings(const struct copy_source *from, struct spec *own, const char **base_image,
                          struct arena *arena)
{
    struct spec was = {0};
    const struct spec *source = &from->instance->own;
    if (from->snapshot != NULL) {
        settings_from_map(&was.config, from->snapshot->was->config, from->snapshot->was->n_config, arena);
        devices_from_map(&was.devices, from->snapshot->was->devices, from->snapshot->was->n_devices, arena);
        source = &was;
    }
    const char *image = settings_get(&source->config, "volatile.base_image");
    *base_image = image != NULL ? image : "";
    spec_overlay(own, source, arena);
    for (size_t i = 0; i < source->config.count; i++) {
        if (str_prefix(source->config.items[i].key, "volatile.")) {
            settings_set(&own->config, source->config.items[i].key, NULL, arena);
        }
    }
}

int copy_source_volume_settings(struct sql *sql, const struct copy_source *from, int64_t instance, struct error *err)
{
    enum { STEP = 11 }; /* storage/schema/011_volume_snapshots.sql */
    bool known = false;
    int status = db_schema_has(sql, STEP, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    status = from->snapshot != NULL
                 ? sql_exec(sql, err,
                            "UPDATE instances SET volume_settings = (SELECT volume_settings FROM instances_snapshots"
                            " WHERE id = ?2) WHERE id = ?1",
                            "ii", instance, from->snapshot->id)
                 : sql_exec(sql, err,
                            "UPDATE instances SET volume_settings = (SELECT o.volume_settings FROM instances o"
                            " WHERE o.id = ?2) WHERE id = ?1",
                            "ii", instance, from->instance->id);
    return status != STATUS_OK || from->snapshot != NULL
               ? status
               : sql_exec(sql, err,
                          "UPDATE instances_snapshots SET volume_settings = (SELECT o.volume_settings FROM"
                          " instances_snapshots o WHERE o.instance_id = ?2 AND o.name = instances_snapshots.name)"
                          " WHERE instance_id = ?1",
                          "ii", instance, from->instance->id);
}

int copy_source_rows(struct sql *sql, const struct copy_source *from, int64_t instance, const char *operation,
                     struct error *err)
{
    int status = snapshots_ready(sql, err);
    for (size_t i = 0; i < from->other_count && status == STATUS_OK; i++) {
        char volume[37];
        uuid_new(volume);
        status = sql_exec(sql, err,
                          "INSERT INTO instances_snapshots (instance_id, name, volume, creation_date, expiry_date, "
                          "operation, source_id, instance)"
                          " SELECT ?1, name, ?2, creation_date, expiry_date, ?3, id, instance FROM instances_snapshots "
                          "WHERE id = ?4",
                          "issi", instance, volume, operation, from->others[i].id);
    }
    return status == STATUS_OK ? copy_source_volume_settings(sql, from, instance, err) : status;
}

int copy_source_done(struct sql *sql, const struct instance *instance, struct error *err)
{
    int status = copies_give_up(sql, instance_uuid(instance), err);
    if (status != STATUS_OK || snapshots_ready(sql, ERROR_IGNORED) != STATUS_OK) {
        return status;
    }
    return sql_exec(sql, err, "UPDATE instances_snapshots SET operation = '', source_id = 0 WHERE instance_id = ?1",
                    "i", instance->id);
}

/* ---- the run ---- */

enum { FETCHED_ROOTS_STEP = 14 }; /* of the schema: members that have it take PullInstanceRequest.volume */

struct bringing {
    struct op *op;
    const struct instance *instance;
    const Covey__Internal__V1__InstanceSpec *spec;
    const Covey__V1__InstanceSource *source;
    struct copy_source from;
    Covey__Internal__V1__InstanceSpec *from_spec;
    struct volume_way way;
    struct snapshot *rows; /* of the new instance */
    size_t count;
    const char *fetched; /* volume */
    bool fetches_roots;  /* all members know how to fetch one at once */
};

static int read_both(struct sql *sql, void *ud, struct error *err)
{
    struct bringing *in = ud;
    struct arena *arena = op_arena(in->op);
    struct snapshot_filter filter = {.instance = in->instance->id};
    if (copy_source_load(sql, in->instance->project, in->source, arena, &in->from, err) != STATUS_OK ||
        instance_agent_spec(sql, in->from.instance, arena, &in->from_spec, err) != STATUS_OK ||
        snapshots_load(sql, &filter, arena, &in->rows, &in->count, err) != STATUS_OK) {
        return err->code;
    }
    return db_schema_has(sql, FETCHED_ROOTS_STEP, &in->fetches_roots, err) == STATUS_OK
               ? volume_way_find(sql, in->from.instance->member, in->instance->member, arena, &in->way, err)
               : (int)err->code;
}

/* One volume to the new instance's member, as a snapshot's. */
static int bring(const struct bringing *in, Covey__Internal__V1__VolumeSpec *source, const char *volume,
                 struct error *err)
{
    struct arena *arena = op_arena(in->op);
    return volume_bring(&in->way, source, snapshot_volume(volume, in->spec, arena), arena, err);
}

static int bring_snapshot(const struct bringing *in, const struct snapshot *row, struct error *err)
{
    for (size_t i = 0; i < in->from.other_count; i++) {
        const struct snapshot *source = &in->from.others[i];
        if (source->id == row->source) {
            return bring(in, snapshot_volume(source->volume, in->from_spec, op_arena(in->op)), row->volume, err);
        }
    }
    return error_set(err, STATUS_ABORTED, "Snapshot \"%s\" of the source was deleted meanwhile", row->name);
}

static int write_fetched(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct bringing *in = ud;
    int status = copies_give_up(sql, instance_uuid(in->instance), err); /* what an earlier run has fetched */
    return status == STATUS_OK ? copy_add(sql, instance_owner(in->instance), VOLUME_SNAPSHOT, in->instance->member,
                                          in->fetched, op_uuid(in->op), err)
                               : status;
}

static int fetch_root(struct bringing *in, Covey__Internal__V1__VolumeSpec **volume, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    char id[37], step[56];
    uuid_new(id);
    snprintf(step, sizeof step, "fetch-%s", id); /* each run does its own */
    in->fetched = arena_strdup(arena, id);
    if (op_write(in->op, step, write_fetched, in, NULL, err) != STATUS_OK ||
        bring(in, *volume, in->fetched, err) != STATUS_OK) {
        return err->code;
    }
    *volume = snapshot_volume(in->fetched, in->spec, arena);
    return STATUS_OK;
}

/* Right to its place: the member that is asked to make the instance finds it there. */
static int fetch_into_place(const struct bringing *in, Covey__Internal__V1__VolumeSpec **volume, struct error *err)
{
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    if (volume_way_check(&in->way, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.spec = (Covey__Internal__V1__InstanceSpec *)(uintptr_t)in->spec;
    request.volume = *volume;
    request.address = (char *)in->way.address;
    *volume = NULL;
    return agent_call_leading(the_daemon, in->way.to, "PullInstance", &request.base, &answer, op_arena(in->op),
                              INSTANCE_MOVE_MS, err);
}

static int bring_all(struct bringing *in, Covey__Internal__V1__VolumeSpec **volume, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    const struct copy_source *from = &in->from;
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_both, in, NULL, err);
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = bring_snapshot(in, &in->rows[i], err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    *volume = from->snapshot != NULL ? snapshot_volume(from->snapshot->volume, in->from_spec, arena)
                                     : root_volume(in->from_spec, arena);
    if (from->instance->member == in->instance->member) {
        return STATUS_OK;
    }
    return in->fetches_roots ? fetch_into_place(in, volume, err) : fetch_root(in, volume, err);
}

int copy_source_bring(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                      const Covey__V1__InstanceSource *source, Covey__Internal__V1__VolumeSpec **volume,
                      struct error *err)
{
    struct bringing in = {.op = op, .instance = instance, .spec = spec, .source = source};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_both, &in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    int64_t id = in.from.instance->id;
    if (instance_enter(id, "copy", false, err) != STATUS_OK) { /* it is neither moved nor restored meanwhile */
        return err->code;
    }
    int status = bring_all(&in, volume, err);
    instance_leave(id);
    return status;
}
