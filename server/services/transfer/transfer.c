/* The steps that all sources share; see transfer.h. An image is also a source, and needs no file of its own. */
#include "source.h"

#include "arrival.h"
#include "route.h"
#include "server/agent/registry/registry.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "source_claim.h"
#include <stdlib.h>
#include <string.h>

enum { SECOND_NS = 1000000000, UNPACK_IMAGE_MS = 1800000 };

/* ---- planning ---- */

void transfer_init(struct transfer *transfer, struct op *op)
{
    *transfer = (struct transfer){.op = op, .volume.description = "", .sender_id_map = ""};
    uuid_new(transfer->id);
}

void transfer_to_custom(struct transfer *transfer, uint64_t member, struct copy_owner owner,
                        Covey__Internal__V1__VolumeSpec *volume)
{
    transfer->member = member;
    transfer->owner = owner;
    transfer->volume.target = volume;
    transfer->volume.recorded = str_eq(volume->id, transfer->id);
    transfer->snapshots = NULL;
    transfer->snapshot_count = 0;
    transfer->kept_count = 0;
    transfer->replica = NULL;
    transfer->stale_count = 0;
}

void transfer_to_root(struct transfer *transfer, uint64_t member, struct copy_owner owner,
                      Covey__Internal__V1__InstanceSpec *instance, Covey__Internal__V1__VolumeSpec *root)
{
    transfer_to_custom(transfer, member, owner, root);
    transfer->instance = instance;
}

struct transfer_part *transfer_add_snapshot(struct transfer *transfer, struct transfer_part snapshot)
{
    struct arena *arena = op_arena(transfer->op);
    if (snapshot.target == NULL && transfer->volume.target != NULL) {
        char id[37];
        uuid_new(id);
        snapshot.target = arena_alloc(arena, sizeof *snapshot.target);
        covey__internal__v1__volume_spec__init(snapshot.target);
        snapshot.target->pool = transfer->volume.target->pool;
        snapshot.target->kind = VOLUME_SNAPSHOT;
        snapshot.target->id = arena_strdup(arena, id);
        snapshot.target->unmapped = (snapshot.source != NULL ? snapshot.source : transfer->volume.target)->unmapped;
        snapshot.target->machine = transfer->volume.target->machine;
        snapshot.target->block = transfer->volume.target->block;
        snapshot.recorded = true;
    }
    if (snapshot.description == NULL) {
        snapshot.description = "";
    }
    transfer->snapshots = arena_grow(arena, transfer->snapshots, transfer->snapshot_count, sizeof snapshot);
    transfer->snapshots[transfer->snapshot_count] = snapshot;
    return &transfer->snapshots[transfer->snapshot_count++];
}

void transfer_keep_snapshots(struct transfer *transfer)
{
    transfer->kept = transfer->snapshots;
    transfer->kept_count = transfer->snapshot_count;
    transfer->snapshots = NULL;
    transfer->snapshot_count = 0;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct transfer_present *)a)->name, ((const struct transfer_present *)b)->name);
}

/* Removes the first `older` snapshots, except those that replace one of the same name. */
static void skip_older(struct transfer *transfer, const struct transfer_present *present, size_t count, size_t older)
{
    size_t kept = 0;
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_present wanted = {.name = transfer->snapshots[i].name};
        if (i >= older || bsearch(&wanted, present, count, sizeof *present, compare_names) != NULL) {
            transfer->snapshots[kept++] = transfer->snapshots[i];
        }
    }
    transfer->snapshot_count = kept;
}

void transfer_skip_present(struct transfer *transfer, struct transfer_present *present, size_t count,
                           bool exclude_older)
{
    if (count == 0) {
        return;
    }
    /* Snapshots of instances are always compared in seconds: either side may have come from another server. */
    const int64_t unit_ns = transfer->source->times_in_seconds || transfer->instance != NULL ? SECOND_NS : 1;
    size_t missing = 0, older = 0;
    qsort(present, count, sizeof *present, compare_names);
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_part *snapshot = &transfer->snapshots[i];
        const struct transfer_present wanted = {.name = snapshot->name};
        struct transfer_present *same = bsearch(&wanted, present, count, sizeof *present, compare_names);
        if (same != NULL && snapshot->created_ns > 0 && same->created_ns / unit_ns == snapshot->created_ns / unit_ns) {
            same->row = 0;
            transfer->has_common_snapshot = true;
            older = missing; /* the list is ordered by age */
        } else {
            transfer->snapshots[missing++] = *snapshot;
        }
    }
    transfer->snapshot_count = missing;
    if (exclude_older) {
        skip_older(transfer, present, count, older);
    }
    transfer->stale = arena_alloc(op_arena(transfer->op), count * sizeof *transfer->stale);
    transfer->stale_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (present[i].row != 0) {
            transfer->stale[transfer->stale_count++] = present[i].row;
        }
    }
}

/* ---- records ---- */

/* Index 0 is the volume; the snapshots follow. */
static const struct transfer_part *part_at(const struct transfer *transfer, size_t index)
{
    return index == 0 ? &transfer->volume : &transfer->snapshots[index - 1];
}

int transfer_record(struct sql *sql, const struct transfer *transfer, struct error *err)
{
    for (size_t i = 0; i <= transfer->snapshot_count; i++) {
        const struct transfer_part *part = part_at(transfer, i);
        if (part->recorded && copy_add(sql, transfer->owner, part->target->kind, transfer->member, part->target->id,
                                       op_uuid(transfer->op), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int transfer_give_up(struct sql *sql, const struct transfer *transfer, struct error *err)
{
    /* An uploaded backup and the source's hidden snapshot have records too. They stay: every attempt reads them. */
    return sql_exec(sql, err,
                    "UPDATE volume_copies SET operation = '' WHERE uuid = ?1 AND volume <> ?2 AND operation = ?3"
                    " AND NOT (uuid = ?3 AND name = '" SOURCE_SNAPSHOT_NAME "')",
                    "sss", transfer->owner.uuid != NULL ? transfer->owner.uuid : "",
                    transfer->upload != NULL ? transfer->upload : "", op_uuid(transfer->op));
}

int transfer_record_retry(struct sql *sql, const struct transfer *transfer, struct error *err)
{
    if (transfer_give_up(sql, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_record(sql, transfer, err);
}

int transfer_claim(struct sql *sql, const struct transfer *transfer, struct error *err)
{
    for (size_t i = 0; i <= transfer->snapshot_count; i++) {
        const struct transfer_part *part = part_at(transfer, i);
        if (part->recorded && copy_claim(sql, part->target->id, op_uuid(transfer->op), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int transfer_retire_source(struct sql *sql, const struct transfer *transfer, struct copy_owner former,
                           struct error *err)
{
    for (size_t i = 0; i <= transfer->snapshot_count; i++) {
        const Covey__Internal__V1__VolumeSpec *source = part_at(transfer, i)->source;
        if (copy_add(sql, former, source->kind, transfer->from, source->id, "", err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- running ---- */

int transfer_write(const struct transfer *transfer, const char *step, db_write_fn fn, void *ud, struct error *err)
{
    const char *key = arena_printf(op_arena(transfer->op), "%s-%s", step, transfer->id);
    return op_write(transfer->op, key, fn, ud, NULL, err);
}

static int write_give_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return transfer_give_up(sql, ud, err);
}

int transfer_write_give_up(const struct transfer *transfer, struct error *err)
{
    return transfer_write(transfer, "give-up", write_give_up, (void *)transfer, err);
}

char *transfer__preceding(const struct transfer *transfer, const struct transfer_part *part)
{
    const size_t index = part == &transfer->volume ? transfer->snapshot_count : (size_t)(part - transfer->snapshots);
    return index > 0 ? transfer->snapshots[index - 1].target->id : "";
}

struct agent_route transfer__route_to(const struct transfer *transfer, uint64_t member, bool freezes)
{
    const Covey__Internal__V1__VolumeSpec *volume = transfer->volume.source;
    struct route_source *source = arena_alloc(op_arena(transfer->op), sizeof *source);
    *source = (struct route_source){.op = transfer->op, .member = transfer->from};
    if (freezes && volume->kind == VOLUME_ROOT && !volume->machine) {
        const int64_t status = instance_status(the_daemon, transfer->from, volume->project, volume->instance, NULL);
        source->project = volume->project;
        source->instance = status == INSTANCE_RUNNING || status == INSTANCE_FROZEN ? volume->instance : NULL;
    }
    return to_agent_reading(source, member, TRANSFER_MS);
}

struct agent_route transfer__route(const struct transfer *transfer)
{
    return transfer->restore != NULL ? to_agent_restoring(transfer->restore, transfer->member, TRANSFER_MS)
                                     : transfer__route_to(transfer, transfer->member, false);
}

int transfer__create_root(struct transfer *transfer, struct agent_route route,
                          Covey__Internal__V1__CreateInstanceRequest *request, struct error *err)
{
    Covey__Internal__V1__InstanceKeys *answer = NULL;
    request->spec = transfer->instance;
    const int status = agent_create_instance(route, request, &answer, err);
    transfer->keys = answer;
    return status;
}

int transfer_run_snapshots(struct transfer *transfer, struct error *err)
{
    if (transfer->moved != NULL) { /* the instance may have left that member a moment ago */
        copies_remove_on(transfer->owner.uuid, transfer->member);
    }
    for (size_t i = 0; i < transfer->kept_count; i++) {
        if (agent_release_volume(to_agent_as_leader(transfer->from, op_arena(transfer->op), TRANSFER_MS),
                                 transfer->kept[i].source, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (transfer->snapshot_count == 0 || transfer->source->fetch_snapshots == NULL) {
        return STATUS_OK;
    }
    transfer__announce_arrival(transfer);
    return transfer->source->fetch_snapshots(transfer, err);
}

int transfer_run_volume(struct transfer *transfer, struct error *err)
{
    covey_assert(transfer->source != NULL && transfer->volume.target != NULL);
    transfer__announce_arrival(transfer);
    if (transfer->source->fetch_volume(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer__measure_arrival(transfer);
    return STATUS_OK;
}

int transfer_run(struct transfer *transfer, struct error *err)
{
    if (transfer_run_snapshots(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_run_volume(transfer, err);
}

void transfer_finish(struct transfer *transfer, bool stored)
{
    if (transfer->source != NULL && transfer->source->finish != NULL) {
        transfer->source->finish(transfer, stored);
    }
}

bool transfer_will_resume(const struct error *err)
{
    return err->code == STATUS_UNKNOWN || (err->code != STATUS_OK && err->not_leader);
}

/* ---- an image as the source ---- */

/* A deposed leader must not continue or undo a hand-over. */
static struct agent_route route_for_image(const struct transfer *transfer)
{
    struct arena *arena = op_arena(transfer->op);
    if (transfer->moved != NULL) {
        return to_agent_as_leader(transfer->member, arena, TRANSFER_MS);
    }
    if (str_empty(transfer->image)) {
        return to_agent(transfer->member, arena, UNPACK_IMAGE_MS);
    }
    return to_agent_until_cancelled(transfer->op, transfer->member, UNPACK_IMAGE_MS);
}

static int unpack_image(struct transfer *transfer, struct error *err)
{
    Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
    request.image = (char *)transfer->image;
    return transfer__create_root(transfer, route_for_image(transfer), &request, err);
}

void transfer_from_image(struct transfer *transfer, const char *fingerprint)
{
    static const struct transfer_source image = {.fetch_volume = unpack_image};
    covey_assert(transfer->instance != NULL);
    transfer->source = &image;
    transfer->image = fingerprint;
}
