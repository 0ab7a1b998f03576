/* Evacuating a member: its instances leave in their start order, or are stopped where they are. */
#include "departure.h"
#include "homecoming.h"
#include "plan.h"
#include "server/services/networks/addresses/failover_addresses.h"
#include "server/services/volumes/remote.h"
#include "unattended.h"

static int evacuate_all(struct transfer *transfer, struct error *err)
{
    int64_t *list = NULL;
    size_t count = 0;
    transfer->persists = transfer->cause == TRANSFER_BEFORE_SHUTDOWN; /* the host stops the remaining instances anyway */
    bool alone = cluster_of_one();
    int status = transfer_find_pools(transfer, err);
    status = status == STATUS_OK ? outcomes_recover(&transfer->outcomes, transfer->op, transfer->name, err) : status;
    status = status == STATUS_OK && transfer->again ? departure_start_moved(transfer, err) : status;
    status = status == STATUS_OK ? transfer_list(transfer, false, &list, &count, err) : status; /* after the change of state: nothing comes any more */
    status = status == STATUS_OK ? transfer_each(transfer, list, count, departure_run, err) : status;
    status = status == STATUS_OK ? transfer_check_failures(transfer, err) : status;
    if (status != STATUS_OK || alone) {
        return status;
    }
    if (transfer->cause == TRANSFER_BEFORE_SHUTDOWN) { /* the instances that stay still use their volumes */
        remote_volumes_hand_on(transfer->member, ERROR_IGNORED);
        return STATUS_OK;
    }
    return remote_volumes_hand_on(transfer->member, err); /* its host may be switched off next */
}

int evacuate_run(struct op *op, struct error *err)
{
    struct transfer transfer;
    int status = transfer_open(op, &transfer, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (!op_taken_up(op) && !str_eq(transfer.mode, UNATTENDED_MODE) && transfer_check_stops(&transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    status = transfer_begin(&transfer, MEMBER_EVACUATED, err);
    if (status == STATUS_OK) {
        status = evacuate_all(&transfer, err);
        if (status == STATUS_OK) {
            failover_addresses_drain(transfer.member);
            transfer_event(&transfer, "cluster-member-evacuated");
            return transfer_end(&transfer, STATUS_OK, err);
        }
        status = transfer_undo(&transfer, MEMBER_CREATED, err);
    } else if (!transfer.again) {
        return status; /* refused */
    }
    if (!relocation_resumes_after(err) && transfer.cause == TRANSFER_REQUESTED) { /* failed, now or in an earlier run: what was stopped here runs again; a member that is away does that itself from now on */
        struct error ignored = ERROR_INIT;
        transfer.persists = transfer.undoes = true;
        homecoming_restart(&transfer, &ignored);
    }
    return transfer_end(&transfer, status, err);
}
