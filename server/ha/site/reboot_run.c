/* The operation of a rolling reboot. It takes each host through the phases below, with the requests that an
 * administrator would send. The table cluster_reboots has its progress, and a new leader repeats the present phase. */
#include "site.h"

#include "covey/v1/maintenance.pb-c.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/operations/interrupt.h"
#include "server/ha/evacuation/unattended.h"
#include "server/ha/incidents/reboots.h"
#include "server/model/refusals.h"

#include <inttypes.h>

enum { POLL_MS = 1000 };

/* The numbers are stored. */
enum reboot_phase {
    REBOOT_AWAIT_CLUSTER = REBOOT_BETWEEN_HOSTS,
    REBOOT_EVACUATE = 1,
    REBOOT_REQUEST = 2,
    REBOOT_AWAIT_HOST = 3,
    REBOOT_RESTORE = 4,
};

struct rolling_reboot {
    struct op *op;
    const HostList *list;
    /* The stored progress. The position after the last host has only the first phase. */
    size_t position;
    enum reboot_phase phase;
    bool restores;
    /* The present member as of the last poll. */
    struct arena arena; /* cleared before each poll */
    const HostBoot *host;
    char *name;
    bool evacuated;
    char transfer[37]; /* its evacuation or restore that this phase follows, or "" */

    int64_t until_ms;    /* the end of this phase's patience */
    const char *awaited; /* a poll sets this to repeat its phase */
    struct error fault;  /* fails the operation once the member is restored */
};

/* ---- the stored progress ---- */

static int read_member(struct sql *sql, struct rolling_reboot *run, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT name, state, coalesce((SELECT min(uuid) FROM operations WHERE node_id = ?1 AND type = ?2"
                  " AND status < ?3), '') FROM nodes WHERE id = ?1",
                  "iii", (int64_t)run->host->member,
                  (int64_t)(run->phase == REBOOT_RESTORE ? KIND_RESTORE : KIND_EVACUATE), (int64_t)OP_SUCCESS);
    const bool found = sql_next(row);
    if (found) {
        run->name = arena_strdup(&run->arena, sql_text(row, 0));
        run->evacuated = sql_int(row, 1) == MEMBER_EVACUATED;
    }
    if (found && str_empty(run->transfer)) {
        snprintf(run->transfer, sizeof run->transfer, "%.36s", sql_text(row, 2));
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "%s is no longer a member", run->host->name);
}

static int read_progress(struct sql *sql, void *ud, struct error *err)
{
    struct rolling_reboot *run = ud;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT position, phase, restores FROM cluster_reboots WHERE operation = ?1"
                                     " AND position BETWEEN 0 AND ?2",
                                     "si", op_uuid(run->op), (int64_t)run->list->n_hosts);
    const bool found = sql_next(row);
    if (found) {
        run->position = (size_t)sql_int(row, 0);
        run->phase = (enum reboot_phase)sql_int(row, 1);
        run->restores = sql_int(row, 2) != 0;
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!found) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "A shutdown of the cluster has ended the rolling reboot");
    }
    run->host = run->position < run->list->n_hosts ? run->list->hosts[run->position] : NULL;
    return run->host != NULL ? read_member(sql, run, err) : STATUS_OK;
}

static int write_progress(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct rolling_reboot *run = ud;
    return sql_exec(sql, err,
                    "UPDATE cluster_reboots SET position = ?2, phase = ?3, restores = ?4 WHERE operation = ?1", "siii",
                    op_uuid(run->op), (int64_t)run->position, (int64_t)run->phase, (int64_t)run->restores);
}

static int enter_phase(struct rolling_reboot *run, enum reboot_phase phase, struct error *err)
{
    run->phase = phase;
    run->transfer[0] = '\0';
    run->until_ms = time_mono_ms() + run->list->timeout_s * 1000;
    return daemon_write(the_daemon, NULL, write_progress, run, NULL, NULL, NULL, err);
}

int site__end_reboot(struct sql *sql, struct error *err)
{
    uint64_t member = 0;
    if (reboot_find_turn(sql, &member, err) != STATUS_OK ||
        (member != 0 && unattended_mark(sql, member, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM cluster_reboots WHERE true", "");
}

static int write_restore_at_start(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct rolling_reboot *run = ud;
    return unattended_mark(sql, run->host->member, err);
}

/* ---- single polls ---- */

static bool is_unanswered(int status)
{
    return status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN || status == STATUS_DEADLINE_EXCEEDED;
}

static int keep_waiting(struct rolling_reboot *run, const char *reason, struct error *err)
{
    if (time_mono_ms() >= run->until_ms) {
        return error_set(err, STATUS_ABORTED, "Stopped after waiting for %" PRId64 " seconds: %s", run->list->timeout_s,
                         reason);
    }
    run->awaited = arena_printf(&run->arena, "Waiting: %s", reason);
    return STATUS_OK;
}

/* The condition of "covey cluster wait". */
static int poll_cluster(struct rolling_reboot *run, struct error *err)
{
    const Covey__V1__GetMaintenanceStatusRequest request = COVEY__V1__GET_MAINTENANCE_STATUS_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct error why = ERROR_INIT;
    if (ask_cluster(NULL, "covey.v1.Maintenance", "GetMaintenanceStatus", &request.base, &answer, &run->arena, &why) !=
        STATUS_OK) {
        return keep_waiting(run, why.text, err);
    }
    const Covey__V1__MaintenanceStatus *status = (const Covey__V1__MaintenanceStatus *)answer;
    return status->ready ? STATUS_OK : keep_waiting(run, status->obstacles[0]->description, err);
}

static int fetch_transfer(struct rolling_reboot *run, bool evacuates, ProtobufCMessage **out, struct error *err)
{
    if (str_empty(run->transfer)) {
        Covey__V1__UpdateMemberStateRequest request = COVEY__V1__UPDATE_MEMBER_STATE_REQUEST__INIT;
        request.name = run->name;
        request.action = (char *)(evacuates ? "evacuate" : "restore");
        request.allow_stop = evacuates; /* its host's reboot stops an instance anyway, and the restore starts it */
        return ask_cluster(NULL, "covey.v1.Cluster", "UpdateMemberState", &request.base, out, &run->arena, err);
    }
    Covey__V1__GetOperationRequest request = COVEY__V1__GET_OPERATION_REQUEST__INIT;
    request.id = run->transfer;
    return ask_cluster(NULL, "covey.v1.Operations", "GetOperation", &request.base, out, &run->arena, err);
}

/* Requests or follows an evacuation or a restore, which has its own time limits. */
static int poll_transfer(struct rolling_reboot *run, bool evacuates, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    struct error why = ERROR_INIT;
    if (str_empty(run->transfer) && run->evacuated == evacuates) {
        return STATUS_OK;
    }
    const int status = fetch_transfer(run, evacuates, &answer, &why);
    const Covey__V1__Operation *operation = (const Covey__V1__Operation *)answer;
    if (is_unanswered(status)) {
        return keep_waiting(run, why.text, err);
    }
    if (status != STATUS_OK || operation->status_code >= OP_FAILURE) {
        const char *reason = status != STATUS_OK ? why.text : operation->err;
        return error_set(err, STATUS_ABORTED, "The %s of %s has failed: %s", evacuates ? "evacuation" : "restore",
                         run->name, str_empty(reason) ? "It was cancelled" : reason);
    }
    if (operation->status_code != OP_SUCCESS) {
        snprintf(run->transfer, sizeof run->transfer, "%.36s", operation->id);
        run->until_ms = time_mono_ms() + run->list->timeout_s * 1000;
        run->awaited = evacuates ? "Evacuating" : "Restoring";
    }
    return STATUS_OK;
}

/* ---- the phases ---- */

static int await_cluster(struct rolling_reboot *run, struct error *err)
{
    if (op_check_cancelled(run->op, err) != STATUS_OK || poll_cluster(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    run->restores = !run->evacuated;
    return run->awaited != NULL || run->host == NULL ? STATUS_OK : enter_phase(run, REBOOT_EVACUATE, err);
}

static int evacuate(struct rolling_reboot *run, struct error *err)
{
    if (poll_transfer(run, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run->awaited != NULL ? STATUS_OK : enter_phase(run, REBOOT_REQUEST, err);
}

static bool has_rebooted(struct rolling_reboot *run)
{
    HostPower *power = NULL;
    return attach_member_ready(run->host->member) &&
           site__inspect(run->host->member, &power, &run->arena, ERROR_IGNORED) == STATUS_OK &&
           !str_eq(power->boot, run->host->boot);
}

/* The cluster is checked again, because another host may have failed during the evacuation. If an earlier leader has
 * sent the request, that check waits for the host's return. */
static int request_reboot(struct rolling_reboot *run, struct error *err)
{
    struct error why = ERROR_INIT;
    if (has_rebooted(run) || op_cancelled(run->op) || poll_cluster(run, &run->fault) != STATUS_OK) {
        return enter_phase(run, REBOOT_RESTORE, err);
    }
    if (run->awaited != NULL) {
        return STATUS_OK;
    }
    if (!run->evacuated) {
        return error_set(err, STATUS_ABORTED, "%s was restored before its reboot", run->name);
    }
    const int status = site__call(run->host->member, "RebootHost", &run->host->base, NULL, &run->arena, &why);
    if (status == STATUS_OK || is_unanswered(status) || has_rebooted(run)) {
        return enter_phase(run, REBOOT_AWAIT_HOST, err);
    }
    error_set(&run->fault, STATUS_ABORTED, "%s has refused to reboot: %s", run->name, why.text);
    return enter_phase(run, REBOOT_RESTORE, err);
}

static int await_host(struct rolling_reboot *run, struct error *err)
{
    const bool cancelled = op_cancelled(run->op);
    /* The mark comes first, because a member that has already started would miss it. */
    if (cancelled && run->restores &&
        daemon_write(the_daemon, NULL, write_restore_at_start, run, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_rebooted(run)) {
        return enter_phase(run, REBOOT_RESTORE, err);
    }
    if (cancelled) {
        return op_check_cancelled(run->op, err);
    }
    if (time_mono_ms() >= run->until_ms) {
        error_set(err, STATUS_ABORTED, "%s is not back from its reboot after %" PRId64 " seconds", run->name,
                  run->list->timeout_s);
        return error_advise(err, REMEDY(CLUSTER_RESTORE, .member = run->name), ". When it is, run {}");
    }
    run->awaited = "Rebooting";
    return STATUS_OK;
}

static int restore(struct rolling_reboot *run, struct error *err)
{
    const int status = run->restores ? poll_transfer(run, false, err) : STATUS_OK;
    if (run->awaited != NULL) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        return run->fault.code != STATUS_OK ? error_prefix(err, "%s", run->fault.text) : status;
    }
    if (run->fault.code != STATUS_OK) {
        *err = run->fault;
        return (int)run->fault.code;
    }
    /* A new leader does not know its predecessor's fault. It then tries the same host again. */
    run->position += has_rebooted(run) ? 1 : 0;
    return enter_phase(run, REBOOT_AWAIT_CLUSTER, err);
}

static int poll_phase(struct rolling_reboot *run, struct error *err)
{
    switch (run->host != NULL ? run->phase : REBOOT_AWAIT_CLUSTER) {
    case REBOOT_AWAIT_CLUSTER:
        return await_cluster(run, err);
    case REBOOT_EVACUATE:
        return evacuate(run, err);
    case REBOOT_REQUEST:
        return request_reboot(run, err);
    case REBOOT_AWAIT_HOST:
        return await_host(run, err);
    case REBOOT_RESTORE:
        return restore(run, err);
    }
    return error_set(err, STATUS_INTERNAL, "This version does not know the phase of the rolling reboot");
}

/* ---- the operation ---- */

static void publish_progress(struct rolling_reboot *run)
{
    const char *text = run->host == NULL ? run->awaited
                                         : arena_printf(&run->arena, "%s (%zu of %zu): %s", run->name,
                                                        run->position + 1, run->list->n_hosts, run->awaited);
    if (!str_eq(text, op_metadata_text(op_uuid(run->op), "reboot_progress", &run->arena))) {
        log_info("site.reboot", "text=\"%s\"", text);
        op_set_metadata(run->op, "reboot_progress", json_string(text));
    }
}

static int run_phases(struct rolling_reboot *run, struct error *err)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    while (daemon_leading_term(the_daemon) == term && background_pause(run->awaited != NULL ? POLL_MS : 0)) {
        arena_clear(&run->arena);
        run->awaited = NULL;
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_progress, run, NULL, err) != STATUS_OK ||
            poll_phase(run, err) != STATUS_OK) {
            if (is_unanswered((int)err->code)) {
                break;
            }
            return (int)err->code;
        }
        if (run->awaited != NULL) {
            publish_progress(run);
        } else if (run->host == NULL) {
            return STATUS_OK;
        }
    }
    return error_not_leader(err, daemon_leader_id(the_daemon));
}

static int name_remaining_hosts(struct rolling_reboot *run, struct error *err)
{
    const struct error cause = *err;
    const bool is_requested = run->phase >= REBOOT_AWAIT_HOST && run->fault.code == STATUS_OK;
    struct buf names = {0};
    for (size_t i = run->position + (is_requested ? 1 : 0); i < run->list->n_hosts; i++) {
        buf_printf(&names, " %s", run->list->hosts[i]->name);
    }
    if (names.len > 0) {
        error_set(err, cause.code, "%.700s", cause.text);
        error_hint_shell(err, ". To continue, run \"covey cluster reboot%s\"", names.data);
    }
    buf_free(&names);
    return (int)cause.code;
}

static int run_reboot(struct op *op, struct error *err)
{
    struct rolling_reboot run = {.op = op};
    run.list = (const HostList *)op_request(op, &covey__internal__v1__host_list__descriptor, err);
    if (run.list == NULL) {
        return (int)err->code;
    }
    run.until_ms = time_mono_ms() + run.list->timeout_s * 1000;
    arena_init(&run.arena);
    const int status = run_phases(&run, err);
    arena_clear(&run.arena);
    return status == STATUS_ABORTED ? name_remaining_hosts(&run, err) : status;
}

const struct op_kind site__reboot_kind = {.type = KIND_CLUSTER_REBOOT,
                                          .description = "Rebooting cluster hosts",
                                          .class = OP_TASK,
                                          .may_cancel = true,
                                          .ends_at_stop = true,
                                          .run = run_reboot};
