/* See send_repair.h. Each snapshot has its own write, so a repair needs disk space for only one more copy. */
#include "send_repair.h"

#include "server/services/volumes/replica_rows.h"
#include <stdcountof.h>

int replica_check_unused(struct sql *sql, struct op *op, const char *uuid, uint64_t member, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM volume_copies c JOIN operations o ON o.uuid = c.operation"
                    " WHERE c.uuid = ?1 AND c.node_id = ?2 AND c.kind = ?3 AND c.operation <> ?4"
                    " AND c.name <> '" REPLICA_NAME_PREFIX "' || c.volume",
                    "siis", uuid, (int64_t)member, (int64_t)VOLUME_ROOT, op_uuid(op)) != STATUS_OK) {
        return (int)err->code;
    }
    return count == 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The instance is being moved");
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return transfer_record(sql, ud, err);
}

static int write_replaced(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    static const char *const updates[] = {"UPDATE instances_replicas SET volume = ?2 WHERE volume = ?1",
                                          "UPDATE instances_replicas_parts SET volume = ?2 WHERE volume = ?1"};
    const struct transfer *repair = ud;
    const char *former = repair->like->id, *next = repair->snapshots[0].target->id;
    int64_t replaced = 0; /* stays 0 if the snapshot or the replica was deleted meanwhile */
    if (replica_check_unused(sql, repair->op, repair->owner.uuid, repair->member, err) != STATUS_OK ||
        transfer_claim(sql, repair, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(updates); i++) {
        if (sql_exec(sql, err, updates[i], "ss", former, next) != STATUS_OK) {
            return (int)err->code;
        }
        replaced += sql_changes(sql);
    }
    return copy_add(sql, repair->owner, VOLUME_SNAPSHOT, repair->member, replaced > 0 ? former : next, "", err);
}

int replica_repair_snapshot(const struct transfer *update, Covey__Internal__V1__VolumeSpec *source, const char *copy,
                            struct error *err)
{
    struct transfer repair = *update;
    uuid_new(repair.id); /* so the volume itself is not recorded */
    transfer_to_custom(&repair, update->member, update->owner, update->volume.target);
    Covey__Internal__V1__VolumeSpec like =
        *transfer_add_snapshot(&repair, (struct transfer_part){.source = source})->target;
    like.id = (char *)copy;
    repair.like = &like;
    if (transfer_write(&repair, "repairing", write_begin, &repair, err) != STATUS_OK ||
        transfer_run_snapshots(&repair, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("replica:repaired");
    if (transfer_write(&repair, "repaired", write_replaced, &repair, err) != STATUS_OK) {
        return (int)err->code;
    }
    copies_remove_on(repair.owner.uuid, repair.member);
    return STATUS_OK;
}
