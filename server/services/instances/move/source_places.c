/* See source_places.h. */
#include "source_places.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/replica_parts.h"
#include "server/services/volumes/replica_rows.h"
#include "server/services/volumes/volumes.h"
#include <inttypes.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
typedef Covey__Internal__V1__PlacesRequest Request;

/* An instance that is restored from a backup may keep its UUID and its custom volumes, but counts from the start. */
static char *name_owner(const struct instance *instance, struct arena *arena)
{
    return arena_printf(arena, "%s/%" PRId64, instance_uuid(instance), instance->id);
}

static void add_volume(Request *request, VolumeSpec *volume, struct arena *arena)
{
    request->volumes = arena_grow(arena, request->volumes, request->n_volumes, sizeof(void *));
    request->volumes[request->n_volumes++] = volume;
}

int source_places_write(struct op *op, const struct instance *instance,
                        const Covey__Internal__V1__SnapshotVolumeRequest *sent, const char *lineage, struct error *err)
{
    Request request = COVEY__INTERNAL__V1__PLACES_REQUEST__INIT;
    request.owner = name_owner(instance, op_arena(op));
    request.lineage = (char *)lineage;
    add_volume(&request, sent->volume, op_arena(op));
    for (size_t i = 0; i < sent->n_others; i++) {
        add_volume(&request, sent->others[i]->volume, op_arena(op));
    }
    return replica_agent_write_places(to_agent_until_cancelled(op, instance->member, TRANSFER_MS), &request, NULL, err);
}

struct search {
    struct arena *arena;
    int64_t id;
    struct instance *instance;
    const char *own; /* its lineage */
    struct replica *replicas;
    size_t replica_count;
    struct replica_parts parts;
    Request request;
    int64_t *rows; /* of the request's volumes; 0 for the root */
};

static int add_custom_volume(struct sql *sql, struct search *in, int64_t row, struct error *err)
{
    struct volume *volume = NULL;
    VolumeSpec *spec = NULL;
    for (size_t i = 0; i < in->request.n_volumes; i++) {
        if (in->rows[i] == row) {
            return STATUS_OK;
        }
    }
    if (volume_load(sql, row, in->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume->member != in->instance->member) {
        return STATUS_OK;
    }
    if (volume_spec(sql, volume, in->arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->rows[in->request.n_volumes] = row;
    add_volume(&in->request, spec, in->arena);
    return STATUS_OK;
}

static int read_volumes(struct sql *sql, void *ud, struct error *err)
{
    struct search *in = ud;
    const struct replica_filter filter = {.instance = in->id};
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    covey__internal__v1__places_request__init(&in->request);
    const int status = replicas_load(sql, &filter, in->arena, &in->replicas, &in->replica_count, err);
    if (status != STATUS_OK || in->replica_count == 0) {
        return status;
    }
    if (instance_load_id(sql, in->id, in->arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, in->arena, &spec, err) != STATUS_OK ||
        lineage_load(sql, in->id, in->arena, &in->own, err) != STATUS_OK ||
        replica_parts_load(sql, in->id, in->arena, &in->parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->request.owner = name_owner(in->instance, in->arena);
    in->rows = arena_alloc(in->arena, (in->parts.count + 1) * sizeof *in->rows);
    in->rows[0] = 0;
    add_volume(&in->request, root_volume(spec, in->arena), in->arena);
    for (size_t i = 0; i < in->parts.count; i++) {
        const struct replica_part *part = &in->parts.items[i];
        if (part->kind == PART_VOLUME && add_custom_volume(sql, in, part->of, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A volume that was a replica in between has the mark of an earlier history. A volume that was detached has missed the
 * places of the replicas that lack it. */
static bool is_behind(const struct search *in, int64_t row, const char *place)
{
    if (!str_eq(lineage_of_source(place, in->arena), in->own)) {
        return false;
    }
    for (size_t i = 0; i < in->replica_count; i++) {
        const struct replica *root = &in->replicas[i];
        const struct replica_part *part = replica_parts_find(&in->parts, root->member, row, 0);
        const bool has_volume = row == 0 || (part != NULL && part->taken_ns == root->taken_ns);
        if (root->snapshot == 0 && has_volume && !replica_is_missing(root) &&
            lineage_compare(place, root->lineage) == LINEAGE_ANCESTOR) {
            return true;
        }
    }
    return false;
}

/* The rows are read first, so an update in between can only make the marks later. */
int source_places_find_older(struct op *op, int64_t instance, const char **place, struct error *err)
{
    struct search in = {.arena = op_arena(op), .id = instance};
    Covey__Internal__V1__Places *places = NULL;
    *place = NULL;
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, &in, NULL, err);
    if (status != STATUS_OK || in.replica_count == 0) {
        return status;
    }
    if (replica_agent_read_places(to_agent_until_cancelled(op, in.instance->member, TRANSFER_MS), &in.request, &places,
                                  err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < places->n_lineages && i < in.request.n_volumes; i++) {
        const char *one = places->lineages[i];
        if (is_behind(&in, in.rows[i], one) && (*place == NULL || lineage_contains(*place, one))) {
            *place = one;
        }
    }
    return STATUS_OK;
}
