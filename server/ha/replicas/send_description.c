/* See send_description.h. */
#include "send_description.h"

#include "proto/core/cleanup.h"
#include "server/cluster/agents.h"
#include "server/services/backups/about.h"
#include <stdlib.h>

typedef Covey__Internal__V1__VolumeDescription Description;

struct describing {
    const struct fetched_replica *replica;
    struct arena *arena;
    Covey__Internal__V1__VolumeDescriptions request;
};

struct snapshot_ids {
    json_t *copies, *sources;
};

/* `copy` is that from an earlier update, or NULL. */
static void add_snapshot(const struct snapshot_ids *ids, const struct transfer *transfer, int64_t row, const char *name,
                         const char *source, const char *copy)
{
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (transfer->snapshots[i].row == row) {
            copy = transfer->snapshots[i].target->id;
        }
    }
    if (copy != NULL) {
        json_object_set_new(ids->copies, name, json_string(copy));
        json_object_set_new(ids->sources, name, json_string(source));
    }
}

/* Takes `about` and `ids`. */
static void add_description(struct describing *in, const struct transfer *transfer, const char *project,
                            const char *source, json_t *about, struct snapshot_ids ids)
{
    const struct fetched_replica *replica = in->replica;
    json_object_set_new(about, ABOUT_OWN,
                        json_pack("{s:s, s:s, s:o, s:o, s:s, s:s, s:I, s:I, s:I, s:s?, s:s}", ABOUT_VOLUME,
                                  transfer->id, ABOUT_PROJECT, project, ABOUT_SNAPSHOTS, ids.copies,
                                  ABOUT_SOURCE_SNAPSHOTS, ids.sources, ABOUT_ROOT, replica->root->id, ABOUT_SOURCE,
                                  source, ABOUT_VOLUME_COUNT, (json_int_t)replica->volumes->count, ABOUT_TAKEN,
                                  (json_int_t)replica->taken_ns, ABOUT_AHEAD, (json_int_t)replica->ahead_ns,
                                  ABOUT_CONSISTENCY, replica->consistency, ABOUT_LINEAGE, replica->lineage));
    json_t *file = json_pack("{s:o}", ABOUT_REPLICA, about);
    AUTO(free_memory) char *text = json_dumps(file, JSON_COMPACT);
    json_decref(file);
    if (text == NULL) {
        return;
    }
    Description *one = arena_alloc(in->arena, sizeof *one);
    covey__internal__v1__volume_description__init(one);
    one->volume = transfer->volume.target;
    one->text = arena_strdup(in->arena, text);
    in->request.volumes = arena_grow(in->arena, in->request.volumes, in->request.n_volumes, sizeof(void *));
    in->request.volumes[in->request.n_volumes++] = one;
}

static void describe_volume(struct describing *in, const struct sent_volume *one)
{
    const struct snapshot_ids ids = {json_object(), json_object()};
    for (size_t i = 0; i < one->snapshot_count; i++) {
        const struct volume_snapshot *snapshot = &one->snapshots[i];
        const struct replica_part *copy =
            replica_parts_find(&in->replica->volumes->parts, one->transfer.member, one->volume->id, snapshot->id);
        add_snapshot(&ids, &one->transfer, snapshot->id, snapshot->name, snapshot->volume,
                     copy != NULL ? copy->volume : NULL);
    }
    add_description(in, &one->transfer, one->volume->project, one->volume->volume,
                    about_volume(one->volume, one->snapshots, one->snapshot_count, in->arena), ids);
}

static const char *find_former_copy(const struct fetched_replica *replica, int64_t snapshot)
{
    for (size_t i = 0; i < replica->former_count; i++) {
        if (replica->former[i].member == replica->root->member && replica->former[i].snapshot == snapshot) {
            return replica->former[i].volume;
        }
    }
    return NULL;
}

static int read_descriptions(struct sql *sql, void *ud, struct error *err)
{
    struct describing *in = ud;
    const struct fetched_replica *replica = in->replica;
    const struct instance *instance = replica->instance;
    const struct snapshot_ids ids = {json_object(), json_object()};
    covey__internal__v1__volume_descriptions__init(&in->request);
    for (size_t i = 0; i < replica->volumes->count; i++) {
        describe_volume(in, &replica->volumes->items[i]);
    }
    for (size_t i = 0; i < replica->snapshot_count; i++) {
        const struct snapshot *snapshot = &replica->snapshots[i];
        add_snapshot(&ids, replica->root, snapshot->id, snapshot->name, snapshot->volume,
                     find_former_copy(replica, snapshot->id));
    }
    add_description(in, replica->root, instance->project,
                    str_empty(instance->volume) ? instance_uuid(instance) : instance->volume,
                    about_instance(sql, instance, replica->root->volume.target->pool, replica->snapshots,
                                   replica->snapshot_count, in->arena),
                    ids);
    return STATUS_OK;
}

static int send_descriptions(struct describing *in, struct error *err)
{
    Covey__Internal__V1__DescribeVolumesResponse *response = NULL;
    const int status = daemon_read(the_daemon, DB_LOCAL, read_descriptions, in, NULL, err);
    if (status != STATUS_OK || in->request.n_volumes == 0) {
        return status;
    }
    if (agent_describe_volumes(to_agent(in->replica->root->member, in->arena, 0), &in->request, &response, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < response->n_errors; i++) {
        if (!str_empty(response->errors[i])) {
            return error_set(err, STATUS_INTERNAL, "%s", response->errors[i]);
        }
    }
    return STATUS_OK;
}

void replica_describe(const struct fetched_replica *replica)
{
    AUTO(arena_clear) struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    if (send_descriptions(&(struct describing){.replica = replica, .arena = &arena}, &err) != STATUS_OK) {
        log_warn("replica.describe", "instance=%s error=\"%s\"", replica->instance->name, err.text);
    }
}
