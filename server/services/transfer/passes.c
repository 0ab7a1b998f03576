/* See passes.h. A round has one pass over each volume. The changes that remain after it are those that were made while
 * it ran, so its duration predicts the last pass. */
#include "passes.h"

#include "server/core/base/view.h"
#include "server/model/storage/volume_disks.h"
#include "server/model/storage/xfs_pools.h"
#include "source.h"
#include <inttypes.h>

enum {
    ROUNDS_MAX = 8,
    SHORT_ROUND_MS = 500,
    CONVERGING_PERCENT = 80, /* of the round before; a slower one shows that the writes keep up with the passes */
};

enum pass_kind { PASS_IN_USE, PASS_LAST, PASS_WITHOUT_DISK };

/* A live move starts from the newer of the replica and the last snapshot. A current replica lacks only newer ones. */
static bool starts_from_snapshot(const struct transfer *transfer)
{
    return transfer->snapshot_count > 0 &&
           (transfer->replica == NULL ||
            (!transfer->compare && transfer->snapshots[transfer->snapshot_count - 1].recorded));
}

static int request_pass(const struct transfer *transfer, const struct transfer_part *part, enum pass_kind kind,
                        Covey__Internal__V1__CopyPassResponse **response, struct error *err)
{
    Covey__Internal__V1__CopyPassRequest request = COVEY__INTERNAL__V1__COPY_PASS_REQUEST__INIT;
    request.source = part->source;
    request.address = transfer->from != transfer->member ? (char *)transfer->from_address : "";
    request.target = part->target;
    request.instance = part == &transfer->volume ? transfer->instance : NULL;
    request.last = kind != PASS_IN_USE;
    request.like = transfer->replica;
    request.compare = transfer->compare;
    request.without_disk = kind == PASS_WITHOUT_DISK;
    request.after = !request.without_disk || starts_from_snapshot(transfer) ? transfer__preceding(transfer, part) : "";
    if (transfer__check_source_online(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = agent_copy_pass(transfer__route(transfer), &request, response, err);
    if (status == STATUS_NOT_FOUND || status == STATUS_PERMISSION_DENIED) {
        /* These are about a file. Callers would take them for a deleted instance or an evacuated member. */
        err->code = STATUS_FAILED_PRECONDITION;
    }
    return status == STATUS_OK ? STATUS_OK : transfer__name_failure(transfer, err);
}

static int run_pass(struct transfer *transfer, enum pass_kind kind, struct error *err)
{
    Covey__Internal__V1__CopyPassResponse *response = NULL;
    const int64_t start_ms = time_mono_ms();
    const int status = request_pass(transfer, &transfer->volume, kind, &response, err);
    if (status != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(response != NULL);
    transfer->passes = response->streamed ? PASSES_STREAMED : PASSES_FILES;
    log_info("transfer.pass", "volume=%s last=%d streamed=%d files=%" PRId64 " bytes=%" PRId64 " ms=%" PRId64,
             transfer->volume.source->id, kind != PASS_IN_USE, response->streamed, response->files, response->bytes,
             time_mono_ms() - start_ms);
    crash_point("move:passed");
    return STATUS_OK;
}

static int run_round(struct transfer *const *transfers, size_t count, struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        if (run_pass(transfers[i], PASS_IN_USE, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int transfers_run_in_use(struct transfer *const *transfers, size_t count, struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        if (transfer_run_snapshots(transfers[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    int64_t before_ms = 0;
    for (unsigned round = 0; round < ROUNDS_MAX; round++) {
        const int64_t start_ms = time_mono_ms();
        if (run_round(transfers, count, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int64_t took_ms = time_mono_ms() - start_ms;
        if (took_ms < SHORT_ROUND_MS || (round > 0 && took_ms * 100 > before_ms * CONVERGING_PERCENT)) {
            break;
        }
        before_ms = took_ms;
    }
    return STATUS_OK;
}

static int run_final_pass(struct transfer *transfer, enum pass_kind kind, struct error *err)
{
    if (run_pass(transfer, kind, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (transfer->moved == NULL || transfer->from == transfer->member) {
        return STATUS_OK;
    }
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    request.spec = transfer->instance;
    request.source = transfer->moved;
    request.address = (char *)transfer->from_address;
    struct error why = ERROR_INIT; /* a move must not fail for a log */
    if (agent_pull_logs(transfer__route(transfer), &request, NULL, &why) != STATUS_OK) {
        log_warn("instance.logs", "instance=%s error=\"%s\"", transfer->moved->name, why.text);
    }
    return STATUS_OK;
}

int transfer_run_last_pass(struct transfer *transfer, struct error *err)
{
    if (transfer->passes != PASSES_FILES) { /* an ordinary pull is a difference to the last stream */
        return transfer_run_volume(transfer, err);
    }
    return run_final_pass(transfer, PASS_LAST, err);
}

int transfer__run_from_replica(struct transfer *transfer, struct error *err)
{
    if (run_pass(transfer, PASS_IN_USE, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_run_last_pass(transfer, err);
}

/* Whether the ordinary copy gives no worse a result: a stream, a clone, or files in a pool that shares nothing. */
static bool keeps_sharing(const struct transfer *transfer)
{
    const Covey__Internal__V1__PoolSpec *from = transfer->volume.source->pool, *to = transfer->volume.target->pool;
    if (transfer->from == transfer->member
            ? str_eq(from->name, to->name)
            : str_eq(from->driver, to->driver) && (str_eq(to->driver, "btrfs") || str_eq(to->driver, "zfs"))) {
        return true;
    }
    return str_eq(to->driver, "dir") && !pool_is_xfs(to);
}

bool transfer__follows_snapshot(const struct transfer *transfer, const struct transfer_part *part)
{
    const bool is_unused = part != &transfer->volume || (transfer->moves && transfer->passes == PASSES_NONE);
    return volume_has_disk(transfer->volume.target) && is_unused && !str_empty(transfer__preceding(transfer, part)) &&
           transfer->like == NULL && transfer->replica == NULL && !keeps_sharing(transfer);
}

int transfer__run_from_snapshot(struct transfer *transfer, const struct transfer_part *part, struct error *err)
{
    return part == &transfer->volume ? run_final_pass(transfer, PASS_LAST, err)
                                     : request_pass(transfer, part, PASS_LAST, NULL, err);
}

int transfer_run_without_disk(struct transfer *transfer, struct error *err)
{
    return run_final_pass(transfer, PASS_WITHOUT_DISK, err);
}
