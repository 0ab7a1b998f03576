/* See send_place.h. */
#include "send_place.h"

#include "lost_replicas.h"
#include "server/core/operations/operations.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/lineages.h"

struct keeping {
    struct arena *arena;
    int64_t instance;
    struct older_source older;
};

int send_place_keep_newer(struct sql *sql, int64_t instance, const struct older_source *older, struct arena *arena,
                          struct error *err)
{
    struct instance *now = NULL;
    const char *own = NULL;
    if (instance_load_id(sql, instance, arena, &now, err) != STATUS_OK ||
        lineage_load(sql, instance, arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(own, older->own)) {
        return error_set(err, STATUS_ABORTED, "The instance has continued from another copy meanwhile");
    }
    return lost_replicas_continue(sql, now, older->place != NULL ? older->place : "", arena, err);
}

static int write_newer_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct keeping *in = ud;
    return send_place_keep_newer(sql, in->instance, &in->older, in->arena, err);
}

static struct replica_sources mark_sources(struct op *op, const struct instance *instance,
                                           const Covey__Internal__V1__SnapshotVolumeRequest *sent, const char *lineage)
{
    Covey__Internal__V1__VolumeSpec **volumes =
        (Covey__Internal__V1__VolumeSpec **)arena_alloc(op_arena(op), (sent->n_others + 1) * sizeof(void *));
    volumes[0] = sent->volume;
    for (size_t i = 0; i < sent->n_others; i++) {
        volumes[i + 1] = sent->others[i]->volume;
    }
    return source_places_write(to_agent_until_cancelled(op, instance->member, TRANSFER_MS), instance, volumes,
                               sent->n_others + 1, lineage, op_arena(op));
}

/* The old marks are the only evidence, so they stay until the replicas are safe. */
int send_place_advance(struct op *op, const struct instance *instance,
                       const Covey__Internal__V1__SnapshotVolumeRequest *sent, const char *lineage,
                       struct replica_sources *sources, struct error *err)
{
    struct keeping in = {.arena = op_arena(op), .instance = instance->id};
    if (source_places_find_older(op, instance->id, in.arena, &in.older, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.older.place == NULL) {
        *sources = mark_sources(op, instance, sent, lineage);
        return STATUS_OK;
    }
    const char *step = arena_printf(in.arena, "older-%s", sent->snapshot->id);
    if (op_write(op, step, write_newer_kept, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    error_set(err, STATUS_ABORTED, "A disk of %s %s, so newer replicas are now -lost copies", instance->member_name,
              in.older.lacks_source ? "has lost a volume" : "may have gone back to an older state");
    log_warn("replicas.older_source", "project=%s instance=%s text=\"%s\"", instance->project, instance->name,
             err->text);
    return STATUS_ABORTED;
}
