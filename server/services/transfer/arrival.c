/* See arrival.h. */
#include "arrival.h"

#include "server/cluster/agents.h"

enum { MEASURE_MS = 30 * 60 * 1000 }; /* a `dir` pool reads every directory */

bool arrival_measure(uint64_t member, const Covey__Internal__V1__VolumeSpec *snapshot, struct arena *arena,
                     int64_t *bytes)
{
    Covey__Internal__V1__VolumeSpec request = *snapshot;
    Covey__Internal__V1__VolumeUsage *usage = NULL;
    struct error err = ERROR_INIT;
    request.measures = true;
    if (agent_get_volume_usage(to_agent_as_leader(member, arena, MEASURE_MS), &request, &usage, &err) != STATUS_OK) {
        log_info("snapshots.measure", "volume=%s error=\"%s\"", snapshot->id, err.text);
        return false;
    }
    *bytes = usage->used;
    return true;
}

int arrival_store_bytes(struct sql *sql, const char *volume, int64_t bytes, struct error *err)
{
    if (sql_exec(sql, err, "UPDATE instances_snapshots SET bytes = ?2 WHERE volume = ?1", "si", volume, bytes) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET bytes = ?2 WHERE volume = ?1", "si", volume, bytes);
}

int arrival_store(struct sql *sql, const struct transfer *transfer, struct error *err)
{
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_part *part = &transfer->snapshots[i];
        if (part->is_measured && arrival_store_bytes(sql, part->target->id, part->bytes, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void transfer__announce_arrival(struct transfer *transfer)
{
    Covey__Internal__V1__VolumeSpec *volume = transfer->volume.target;
    if (!transfer->arrives || volume->quota == 0) {
        return;
    }
    volume->arrives = true;
    if (transfer->instance != NULL) {
        transfer->instance->arrives = true;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        transfer->snapshots[i].target->arrives = true;
        transfer->snapshots[i].target->quota = volume->quota;
    }
}

void transfer__measure_arrival(struct transfer *transfer)
{
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        struct transfer_part *part = &transfer->snapshots[i];
        if (part->target->arrives && !part->is_measured) {
            part->is_measured = arrival_measure(transfer->member, part->target, op_arena(transfer->op), &part->bytes);
        }
    }
}
