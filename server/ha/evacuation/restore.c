/* Restoring a member: what stayed starts again, what was moved away comes home. */
#include "homecoming.h"
#include "plan.h"
#include "server/services/instances/run/due_start.h"
#include "unattended.h"

static int write_forget_all(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *transfer = ud;
    if (due_start_delete_on_member(sql, transfer->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM instances_config WHERE key = '" EVACUATION_ORIGIN "' AND value = (SELECT name FROM nodes WHERE id = ?1)", "i",
        (int64_t)transfer->member);
}

int restore_run(struct op *op, struct error *err)
{
    struct transfer transfer;
    enum member_state before = MEMBER_EVACUATED;
    int64_t *list = NULL;
    size_t count = 0;
    int status = transfer_open(op, &transfer, err);
    status = status == STATUS_OK ? homecoming_note_state(op, &before, err) : status;
    status = status == STATUS_OK ? transfer_begin(&transfer, MEMBER_CREATED, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    bool stays_in_service = false;
    if (str_eq(transfer.mode, "skip")) { /* a later evacuation sets fresh marks */
        status = transfer_plan(&transfer, MEMBER_CREATED, err); /* it lists what is left undone */
        status = status == STATUS_OK ? daemon_write(the_daemon, NULL, write_forget_all, &transfer, NULL, NULL, NULL, err) : status;
    } else {
        status = outcomes_recover(&transfer.outcomes, op, "", err);
        status = status == STATUS_OK && transfer.cause == TRANSFER_AFTER_SHUTDOWN ? unattended_await_holders(&transfer, err) : status;
        status = status == STATUS_OK ? homecoming_restart(&transfer, err) : status;
        status = status == STATUS_OK ? transfer_list(&transfer, true, &list, &count, err) : status;
        status = status == STATUS_OK ? transfer_each(&transfer, list, count, homecoming_run, err) : status;
        status = status == STATUS_OK && transfer.postponed ? homecoming_restart(&transfer, err) : status;
        /* The faults of single instances do not keep the member from serving the others. Nor does a cancellation, because instances may run there already. */
        stays_in_service = (op_cancelled(op) || (status == STATUS_OK && transfer.failures.count > 0)) && !relocation_target_is_lost(transfer.member);
        status = status == STATUS_OK ? transfer_check_failures(&transfer, err) : status;
        status = status == STATUS_OK && transfer.cause == TRANSFER_AFTER_SHUTDOWN ? unattended_finish(&transfer, err) : status;
        if (status != STATUS_OK && !relocation_resumes_after(err)) {
            struct error ignored = ERROR_INIT; /* the operation reports its first failure */
            transfer_list_undone(&transfer, &ignored);
            if (!stays_in_service && transfer.cause == TRANSFER_REQUESTED && transfer.failures.count > 0) {
                homecoming_release_failed(&transfer, &ignored);
            }
        }
    }
    if (status != STATUS_OK) {
        return transfer_end(&transfer, stays_in_service ? status : transfer_undo(&transfer, before, err), err);
    }
    transfer_event(&transfer, "cluster-member-restored");
    return transfer_end(&transfer, STATUS_OK, err);
}
