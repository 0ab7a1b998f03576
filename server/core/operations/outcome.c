/* The outcome of operations, for clients that ask late. A client may wait through a member that is cut off and asks
 * again, perhaps at another leader, after the operation has expired. If other members asked for an operation, its
 * outcome is therefore also stored as the result of its final write; the database keeps such results for some minutes.
 * This is needed only while members of version 0.3 remain, whose databases cannot have the history (history.c). */
#include "operations_private.h"

#include "covey/internal/v1/control.pb-c.h"
#include "server/core/base/project.h"
#include <string.h>

enum { OUTCOME_BYTES_MAX = 8 << 10, UUID_CHARS = 36 };

void op__outcome_keep(const Covey__V1__Operation *operation, const char *project, struct buf *result)
{
    Covey__V1__Operation shown = *operation;
    Covey__Internal__V1__OperationOutcome outcome = COVEY__INTERNAL__V1__OPERATION_OUTCOME__INIT;
    outcome.operation = &shown;
    outcome.project = (char *)(uintptr_t)project;
    if (covey__internal__v1__operation_outcome__get_packed_size(&outcome) > OUTCOME_BYTES_MAX) {
        shown.metadata = NULL; /* the status matters more than the metadata */
    }
    const size_t len = covey__internal__v1__operation_outcome__get_packed_size(&outcome);
    if (len <= OUTCOME_BYTES_MAX) {
        uint8_t bytes[OUTCOME_BYTES_MAX];
        buf_add(result, bytes, covey__internal__v1__operation_outcome__pack(&outcome, bytes));
    }
}

/* Runs only if no write with this key exists. */
static int never_ended(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return op__not_found(err);
}

int op__outcome_recall(struct rpc_call *call, const char *uuid, Covey__V1__Operation **response, struct error *err)
{
    const struct caller *caller = rpc_caller(call);
    char key[64];
    struct buf result = {0};
    const Covey__Internal__V1__OperationOutcome *outcome = NULL;
    if (strlen(uuid) != UUID_CHARS) {
        return op__not_found(err);
    }
    snprintf(key, sizeof key, "op/%s/" OP_END_STEP, uuid);
    int status = daemon_write(ops.daemon, key, never_ended, NULL, &result, NULL, NULL, err);
    if (status == STATUS_OK && result.len > 0) {
        outcome = (const Covey__Internal__V1__OperationOutcome *)codec_unpack(
            &covey__internal__v1__operation_outcome__descriptor, (const uint8_t *)result.data, result.len,
            rpc_arena(call), err);
    }
    buf_free(&result);
    if (status != STATUS_OK) {
        return status;
    }
    if (outcome == NULL || outcome->operation == NULL || !op__project_visible(caller, outcome->project)) {
        return op__not_found(err);
    }
    *response = op__shown_to(caller, outcome->operation, outcome->project, rpc_arena(call));
    return STATUS_OK;
}
