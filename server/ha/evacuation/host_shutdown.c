/* See host_shutdown.h. */
#include "host_shutdown.h"

#include "covey/internal/v1/unattended.pb-c.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/keys.h"
#include "server/core/base/phase.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/run/autostart.h"
#include "storage/local.h"
#include "unattended.h"

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    CALL_MS = 5000,
    RETRY_MS = 500,
    SILENCE_MS = 15000, /* without an answer from a leader for so long, the quorum is taken to be lost */
    SWITCH_MS = 10000,  /* after the time limit, for the instances that have already been stopped */
};

#define FAILURE_KEY "shutdown_failure" /* in the local database, until the warning is stored */

/* Keeps a restore from being requested after the next evacuation. */
static struct {
    pthread_mutex_t lock; /* held during the request for a restore */
    bool shutting_down;
} order = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int request_change(const char *method, const char *request_id, Covey__V1__Operation **operation,
                          struct arena *arena, struct error *err)
{
    Covey__Internal__V1__UnattendedRequest request = COVEY__INTERNAL__V1__UNATTENDED_REQUEST__INIT;
    const struct rpc_options options = {.timeout_ms = CALL_MS, .request_id = request_id};
    ProtobufCMessage *answer = NULL;
    request.member = daemon_id(the_daemon);
    const int status = call_own_dispatcher(&options, UNATTENDED_SERVICE, method, &request.base, &answer, arena, err);
    *operation = (Covey__V1__Operation *)answer;
    return status;
}

static bool is_unanswered(int status)
{
    return status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN || status == STATUS_DEADLINE_EXCEEDED;
}

/* ---- before the shutdown ---- */

static int poll_operation(Covey__V1__Operation **operation, struct arena *arena, struct error *err)
{
    Covey__V1__WaitOperationRequest request = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.id = (*operation)->id;
    request.timeout = "1";
    const int status = call_own_dispatcher(&(struct rpc_options){.timeout_ms = CALL_MS}, "covey.v1.Operations",
                                           "WaitOperation", &request.base, &answer, arena, err);
    if (status == STATUS_OK) {
        *operation = (Covey__V1__Operation *)answer;
    }
    return status;
}

static int evacuate(bool (*is_interrupted)(void), struct arena *arena, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + config_int("cluster.shutdown_evacuation_timeout") * 1000 + SWITCH_MS;
    Covey__V1__Operation *operation = NULL;
    char request_id[37];
    uuid_new(request_id);
    for (int64_t answered_ms = time_mono_ms(); time_mono_ms() < until_ms;) {
        struct error why = ERROR_INIT;
        const int status = operation == NULL
                               ? request_change("EvacuateForShutdown", request_id, &operation, arena, &why)
                               : poll_operation(&operation, arena, &why);
        if (status == STATUS_ALREADY_EXISTS || (status == STATUS_OK && operation->status_code == OP_SUCCESS)) {
            return STATUS_OK;
        }
        if (status == STATUS_OK && operation->status_code >= OP_FAILURE) {
            return error_set(err, STATUS_ABORTED, "%s",
                             operation->status_code == OP_CANCELLED ? "The evacuation was cancelled" : operation->err);
        }
        if (is_interrupted()) {
            return error_set(err, STATUS_CANCELLED, "A second signal has interrupted the evacuation");
        }
        if (status == STATUS_OK || status == STATUS_ABORTED) {
            answered_ms = time_mono_ms();
        } else if (!is_unanswered(status)) {
            *err = why;
            return status;
        } else if (time_mono_ms() - answered_ms >= SILENCE_MS) {
            return error_set(err, STATUS_UNAVAILABLE, "The cluster has no leader");
        }
        if (status != STATUS_OK) {
            usleep(RETRY_MS * 1000);
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "cluster.shutdown_evacuation_timeout has passed");
}

static bool asks_for_evacuation(const char *key)
{
    char action[16];
    config_text(key, action, sizeof action);
    return str_eq(action, "evacuate");
}

bool host_shutdown_evacuate(struct daemon *daemon, bool (*is_interrupted)(void))
{
    const bool wanted = asks_for_evacuation("cluster.shutdown_action") || asks_for_evacuation("core.shutdown_action");
    if (!wanted || !daemon_clustered(daemon) || cluster_of_one()) {
        return true;
    }
    pthread_mutex_lock(&order.lock);
    order.shutting_down = true;
    pthread_mutex_unlock(&order.lock);
    struct arena arena;
    struct error err = ERROR_INIT, storing = ERROR_INIT;
    arena_init(&arena);
    log_info("shutdown.evacuation", "text=\"evacuating this member\"");
    const int status = daemon_phase() == DAEMON_READY
                           ? evacuate(is_interrupted, &arena, &err)
                           : error_set(&err, STATUS_UNAVAILABLE, "The member was not serving yet");
    arena_clear(&arena);
    if (status == STATUS_OK) {
        log_info("shutdown.evacuation", "text=\"this member is evacuated\"");
        return true;
    }
    log_warn("shutdown.evacuation", "text=\"not evacuated, stopping the remaining instances\" error=\"%s\"", err.text);
    if (local_state_set(daemon->local, FAILURE_KEY, err.text, &storing) != STATUS_OK) {
        log_warn("shutdown.evacuation", "error=\"%s\"", storing.text);
    }
    return !is_interrupted();
}

/* ---- after the start ---- */

/* Returns whether the request is settled. */
static bool request_restore(struct arena *arena)
{
    Covey__V1__Operation *operation = NULL;
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&order.lock);
    const int status = order.shutting_down || !daemon_clustered(the_daemon)
                           ? STATUS_ALREADY_EXISTS
                           : request_change("RestoreAfterShutdown", NULL, &operation, arena, &err);
    pthread_mutex_unlock(&order.lock);
    if (status == STATUS_OK) {
        log_info("shutdown.restore", "operation=%s", operation->id);
    } else if (status == STATUS_ABORTED || is_unanswered(status)) {
        return false;
    } else if (status != STATUS_ALREADY_EXISTS) {
        log_warn("shutdown.restore", "error=\"%s\"", err.text);
    }
    if (status != STATUS_OK) { /* otherwise the starts wait for the view that shows the new state */
        instances_expect_restore(false);
    }
    return true;
}

static bool report_failure(struct arena *arena)
{
    char *failure = local_state_get(the_daemon->local, FAILURE_KEY);
    if (failure == NULL) {
        return true;
    }
    const struct warning warning = {
        .kind = WARNING_SHUTDOWN_EVACUATION,
        .message = arena_printf(arena, "Its last shutdown has stopped instances instead of moving them: %s", failure)};
    free(failure);
    struct error err = ERROR_INIT;
    /* An earlier shutdown's warning is resolved first. It would keep its reason, and stay acknowledged. */
    if (warnings_report(the_daemon, &(struct warning){.kind = warning.kind, .message = ""}, &err) != STATUS_OK ||
        warnings_report(the_daemon, &warning, &err) != STATUS_OK ||
        local_state_set(the_daemon->local, FAILURE_KEY, NULL, &err) != STATUS_OK) {
        log_warn("shutdown.restore", "error=\"%s\"", err.text);
    }
    return !is_unanswered((int)err.code);
}

static int64_t undo(void *ud)
{
    static bool requested;
    struct arena arena;
    arena_init(&arena);
    requested = requested || request_restore(&arena);
    const bool done = requested && report_failure(&arena);
    arena_clear(&arena);
    return done ? BACKGROUND_DONE : RETRY_MS;
}

void host_shutdown_init(void)
{
    instances_expect_restore(true);
}

void host_shutdown_undo(struct daemon *daemon)
{
    static struct background_task task = {.name = "undo-shutdown", .run = undo};
    if (!background_task_request(&task)) {
        instances_expect_restore(false);
    }
}
