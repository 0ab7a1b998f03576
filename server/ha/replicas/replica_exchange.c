/* See replica_exchange.h. */
#include "replica_exchange.h"

#include "change_volumes.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/replica_exact.h"

static int exchange_snapshot(struct sql *sql, const struct instance *instance, const struct replica *copy,
                             struct error *err)
{
    if (sql_exec(sql, err,
                 "UPDATE instances_replicas SET node_id = ?2, exact = 0,"
                 " volume = (SELECT volume FROM instances_snapshots WHERE id = snapshot_id)"
                 " WHERE id = ?1 AND snapshot_id IN (SELECT id FROM instances_snapshots WHERE instance_id = ?3)",
                 "iii", copy->id, (int64_t)instance->member, instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances_snapshots SET volume = ?2 WHERE id = ?1 AND instance_id = ?3", "isi",
                    copy->snapshot, copy->volume, instance->id);
}

static int exchange_volume_snapshot(struct sql *sql, const struct instance *instance, const struct replica_part *copy,
                                    struct error *err)
{
    if (sql_exec(sql, err,
                 "UPDATE instances_replicas_parts SET node_id = ?2,"
                 " volume = (SELECT volume FROM storage_volumes_snapshots WHERE id = snapshot_id) WHERE id = ?1",
                 "ii", copy->id, (int64_t)instance->member) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET volume = ?2 WHERE id = ?1", "is", copy->snapshot,
                    copy->volume);
}

static int exchange_volume(struct sql *sql, const struct instance *instance, const struct volume *volume,
                           const struct replica_choice *choice, struct error *err)
{
    const struct replica_parts *parts = &choice->assessment.parts;
    const uint64_t member = choice->chosen->replica->member;
    const struct replica_part *copy = replica_parts_find(parts, member, volume->id, 0);
    covey_assert(copy != NULL); /* replicas_assess() refuses other members */
    for (const struct replica_part *part = parts->items; part != parts->items + parts->count; part++) {
        if (part->kind == PART_SNAPSHOT && part->member == member && part->of == volume->id &&
            exchange_volume_snapshot(sql, instance, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (sql_exec(sql, err, "UPDATE instances_replicas_parts SET node_id = ?2, volume = ?3 WHERE id = ?1", "iis",
                 copy->id, (int64_t)instance->member, volume->volume) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE storage_volumes SET node_id = ?2, volume = ?3 WHERE id = ?1", "iis", volume->id,
                 (int64_t)member, copy->volume) != STATUS_OK) {
        return (int)err->code;
    }
    volume_note_change();
    return change_release_base(sql, instance, member, copy->pool_id, copy->volume, err);
}

/* The failed start may have applied templates or changed owners, so the next update compares the contents. */
static int keep_root(struct sql *sql, const struct instance *instance, const struct replica *chosen, struct error *err)
{
    const struct replica_filter filter = {.instance = instance->id, .member = instance->member};
    struct replica root = *chosen;
    root.member = instance->member;
    root.volume = instance->volume;
    root.fingerprint = "";
    if (replica_insert(sql, &root, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return replicas_mark(sql, &filter, REPLICA_OUTDATED, err);
}

int replica_exchange(struct sql *sql, const struct instance *instance, const struct replica_choice *choice,
                     struct error *err)
{
    const struct replica_assessment *assessment = &choice->assessment;
    const struct replica *chosen = choice->chosen->replica;
    covey_assert(choice->chosen->missing_snapshots == 0);
    if (replicas_drop(sql, &(struct replica_filter){.instance = instance->id, .member = instance->member}, err) !=
            STATUS_OK ||
        keep_root(sql, instance, chosen, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const struct replica *row = assessment->rows; row != assessment->rows + assessment->row_count; row++) {
        if (row->snapshot != 0 && row->member == chosen->member && row->pool_id == chosen->pool_id &&
            exchange_snapshot(sql, instance, row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < choice->volumes.count; i++) {
        if (exchange_volume(sql, instance, &choice->volumes.volumes[i], choice, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
