/* See send_place.h. */
#include "send_place.h"

#include "lost_replicas.h"
#include "server/core/operations/operations.h"
#include "server/services/volumes/lineages.h"

struct older_source {
    struct arena *arena;
    int64_t instance;
    const char *place;
};

static int write_newer_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct older_source *in = ud;
    struct instance *now = NULL;
    const char *own = NULL;
    if (instance_load_id(sql, in->instance, in->arena, &now, err) != STATUS_OK ||
        lineage_load(sql, in->instance, in->arena, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(own, lineage_of_source(in->place, in->arena))) {
        return error_set(err, STATUS_ABORTED, "The instance has continued from another copy meanwhile");
    }
    return lost_replicas_continue(sql, now, in->place, in->arena, err);
}

/* The old marks are the only evidence, so they stay until the replicas are safe. */
int send_place_advance(struct op *op, const struct instance *instance,
                       const Covey__Internal__V1__SnapshotVolumeRequest *sent, const char *lineage, struct error *err)
{
    struct older_source older = {.arena = op_arena(op), .instance = instance->id};
    if (source_places_find_older(op, instance->id, &older.place, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (older.place == NULL) {
        return source_places_write(op, instance, sent, lineage, err);
    }
    const char *step = arena_printf(older.arena, "older-%s", sent->snapshot->id);
    if (op_write(op, step, write_newer_kept, &older, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    error_set(err, STATUS_ABORTED,
              "A disk of %s has gone back to an older state, so newer replicas are now -lost copies",
              instance->member_name);
    log_warn("replicas.older_source", "project=%s instance=%s text=\"%s\"", instance->project, instance->name,
             err->text);
    return STATUS_ABORTED;
}
