/* The operation that follows a stored plan. It sets the cluster's keys, and has the first replicas and backups made by
 * their ordinary operations. Each step looks at the copies that exist before it acts, so a run can start again. */
#include "protection.h"

#include "covey/internal/v1/control.pb-c.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/names.h"
#include "server/core/scheduler/self_request.h"
#include "server/ha/forecast/single.h"
#include "server/ha/replicas/queue.h"
#include "server/ha/replicas/repair.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/refusals.h"
#include "server/services/backups/ages.h"
#include "server/services/transfer/transfer.h"

enum {
    POLL_MS = 250,
    SETTLE_MS = 30000, /* for a member's next lease, and for the sweep of replicas; both take about five seconds */
};

/* The work for one instance. */
struct task {
    struct op *op;
    const Covey__V1__ProtectionStep *step;
    int64_t began_ns; /* of the run */
    int64_t until_ms;
    struct arena arena; /* of the fields below; each look clears it */

    struct online_members online;
    struct protection now;
    struct replica_assessment replicas;
    const char *repair; /* what an update of the replicas would repair, or NULL */
    struct replica_shortage shortage;
    int64_t lease_ms, running_backups;
};

static int read_task(struct sql *sql, void *ud, struct error *err)
{
    struct task *task = ud;
    struct arena *arena = &task->arena;
    if (protection__load(sql, op_project(task->op), task->step->instance, &task->online, arena, &task->now, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = task->now.instance;
    if (replicas_assess(sql, instance, &task->online, NULL, arena, &task->replicas, err) != STATUS_OK ||
        repair_find(sql, instance, &task->online, &task->replicas, &task->repair, arena, err) != STATUS_OK ||
        replicas_shortage(sql, instance, &task->online, &task->shortage, arena, err) != STATUS_OK ||
        lease_read_longest(sql, instance->member, &task->lease_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, &task->running_backups, err,
                       "SELECT count(*) FROM backups WHERE instance_id = ?1 AND operation <> ''", "i", instance->id);
}

static int look(struct task *task, struct error *err)
{
    arena_clear(&task->arena);
    online_members(&task->online, &task->arena);
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_task, task, NULL, err);
}

static int pause_task(const struct task *task, int64_t ms, struct error *err)
{
    if (!background_pause(ms) || !daemon_leads(the_daemon)) {
        return error_not_leader(err, 0);
    }
    if (op_cancelled(task->op)) {
        return error_set(err, STATUS_CANCELLED, "The wait was cancelled");
    }
    return time_mono_ms() < task->until_ms ? STATUS_OK
                                           : error_set(err, STATUS_DEADLINE_EXCEEDED, "It has not ended in time");
}

static bool ends_run(const struct task *task, const struct error *err)
{
    return transfer_will_resume(err) || op_cancelled(task->op);
}

static void show_progress(const struct task *task, const char *activity)
{
    op_set_metadata(task->op, "protection_progress", json_sprintf("%s %s", activity, task->step->instance));
}

/* Calls a method, and waits for its operation. That operation continues if this one is cancelled. */
static int perform(const struct task *task, const char *service, const char *method, const ProtobufCMessage *request,
                   struct error *err)
{
    struct arena arena;
    ProtobufCMessage *answer = NULL;
    Covey__V1__WaitOperationRequest wait = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
    arena_init(&arena);
    int status = ask_cluster(NULL, service, method, request, &answer, &arena, err);
    const Covey__V1__Operation *operation = (const Covey__V1__Operation *)answer;
    wait.id = status == STATUS_OK ? arena_strdup(op_arena(task->op), operation->id) : NULL;
    wait.timeout = "1";
    while (status == STATUS_OK && operation->status_code < OP_SUCCESS &&
           (status = pause_task(task, 0, err)) == STATUS_OK) {
        arena_clear(&arena);
        status = ask_cluster(NULL, "covey.v1.Operations", "WaitOperation", &wait.base, &answer, &arena, err);
        operation = (const Covey__V1__Operation *)answer;
    }
    if (status == STATUS_OK && operation->status_code != OP_SUCCESS) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s",
                           !str_empty(operation->err) ? operation->err : "The operation was cancelled");
    }
    arena_clear(&arena);
    return status;
}

static bool has_changed(const struct task *task, const char *key)
{
    for (size_t i = 0; i < task->step->n_config; i++) {
        if (str_eq(task->step->config[i]->key, key)) {
            return true;
        }
    }
    return false;
}

/* ---- replicas ---- */

static bool is_updating(struct task *task)
{
    const struct instance *instance = task->now.instance;
    return replicas_queue_has(instance->id) || name_locked(REPLICAS_LOCK, instance_uuid(instance));
}

/* A replica from before the schedule was set may be of any age. */
static bool needs_update(const struct task *task)
{
    return task->repair != NULL || (has_changed(task, REPLICA_SCHEDULE) && task->replicas.usable > 0 &&
                                    task->replicas.newest_usable_ns < task->began_ns);
}

static int update_replicas(const struct task *task, struct error *err)
{
    Covey__V1__InstanceReplicasRequest request = COVEY__V1__INSTANCE_REPLICAS_REQUEST__INIT;
    request.instance = task->step->instance;
    request.project = (char *)op_project(task->op);
    return perform(task, "covey.v1.Replicas", "UpdateInstanceReplicas", &request.base, err);
}

/* The sweep requests the same update within seconds, so this waits for whichever runs. */
static int await_replicas(struct task *task, struct error *err)
{
    struct error failure = ERROR_INIT;
    bool requested = false;
    int status = look(task, err);
    if (status != STATUS_OK || task->now.shared) {
        return status;
    }
    show_progress(task, "Creating the replicas of");
    while (needs_update(task) && (!requested || is_updating(task))) {
        if (!is_updating(task)) {
            requested = true;
            update_replicas(task, &failure); /* it counts only if the replicas are still incomplete */
        }
        if (pause_task(task, is_updating(task) ? POLL_MS : 0, err) != STATUS_OK || look(task, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (needs_update(task) && failure.code != STATUS_OK) {
        *err = failure;
        return error_prefix(err, "The update of its replicas failed");
    }
    if (task->replicas.usable > 0) {
        return STATUS_OK;
    }
    const char *reason = task->shortage.reason != NULL ? task->shortage.reason : task->replicas.problems;
    return error_set(err, STATUS_FAILED_PRECONDITION, "It has no usable replica. %s", reason != NULL ? reason : "");
}

/* Until its member has fetched a limited lease, the instance would not fail over. */
static int await_failover(struct task *task, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + SETTLE_MS;
    show_progress(task, "Checking the failover of");
    for (;;) {
        const Covey__V1__InstanceForecast *forecast = NULL;
        if (look(task, err) != STATUS_OK ||
            forecast_instance(task->now.instance, &task->arena, &forecast, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (forecast->fails_over) {
            return STATUS_OK;
        }
        if (task->lease_ms > 0 || time_mono_ms() >= until_ms) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "It would not fail over now. %s", forecast->reason);
        }
        if (pause_task(task, POLL_MS, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

static int await_removal(struct task *task, struct error *err)
{
    task->until_ms = time_mono_ms() + SETTLE_MS;
    show_progress(task, "Deleting the replicas of");
    while (look(task, err) == STATUS_OK) {
        if (replicas_wanted(task->now.instance) > 0 || task->replicas.count == 0 || task->now.is_unreachable) {
            return STATUS_OK;
        }
        if (pause_task(task, POLL_MS, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* ---- backups ---- */

static const char *target_of(const struct task *task)
{
    return task->now.backups.plan.target;
}

static int find_backup(struct task *task, struct usable_backup *out, struct error *err)
{
    const struct backup_subject subject = protection__subject(&task->now, &task->arena);
    if (str_empty(target_of(task))) {
        return error_set(err, STATUS_ABORTED, "backups.target was removed meanwhile");
    }
    return backup_find_usable(target_of(task), &subject, &task->arena, out, err);
}

/* Returns the policy of a lacking volume if its schedule leads to the instance's target, and otherwise NULL. */
static const struct volume_policy *plan_if_due(const struct task *task, const struct volume *lacking)
{
    for (size_t i = 0; i < task->now.backups.volume_count; i++) {
        const struct volume_policy *one = &task->now.backups.volumes[i];
        if (one->volume->id == lacking->id && backup_schedule_is_active(one->plan.schedule) &&
            str_eq(one->plan.target, target_of(task))) {
            return one;
        }
    }
    return NULL;
}

static bool is_complete(const struct task *task, const struct usable_backup *backup)
{
    bool complete = backup->created_ns > 0;
    for (size_t i = 0; i < backup->lacking_count; i++) {
        complete = complete && plan_if_due(task, &backup->lacking[i]) == NULL;
    }
    return complete;
}

/* A second scheduled backup of the instance would be refused. */
static int await_running_backup(struct task *task, struct error *err)
{
    while (look(task, err) == STATUS_OK) {
        if (task->running_backups == 0 ||
            backup_newest_stored_ns(STORED_INSTANCE, task->now.instance->id) >= task->began_ns) {
            return STATUS_OK;
        }
        if (pause_task(task, POLL_MS, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* Sends the requests that the schedules would send, so that retention applies to these backups too. */
static int create_backups(struct task *task, struct error *err)
{
    struct usable_backup backup = {0};
    const ProtobufCMessage *request = backup_scheduled_request(task->now.instance, &task->arena);
    if (perform(task, "covey.v1.Backups", "CreateInstanceBackup", request, err) != STATUS_OK ||
        find_backup(task, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_complete(task, &backup)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < backup.lacking_count; i++) { /* with their own schedule */
        const struct volume_policy *plan = plan_if_due(task, &backup.lacking[i]);
        if (plan == NULL) {
            continue;
        }
        request = backup_scheduled_volume_request(plan, &task->arena);
        if (perform(task, "covey.v1.Backups", "CreateVolumeBackup", request, err) != STATUS_OK) {
            return error_prefix(err, "Volume \"%s/%s\"", backup.lacking[i].pool, backup.lacking[i].name);
        }
    }
    if (find_backup(task, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_complete(task, &backup)
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The target does not list the complete backup");
}

static int await_backup(struct task *task, struct error *err)
{
    enum { ATTEMPTS_MAX = 2 }; /* the schedule may start a backup just before the first one */
    /* A backup from before the schedule was set may be of any age. */
    const int64_t since_ns =
        has_changed(task, "backups.schedule") || has_changed(task, "backups.target") ? task->began_ns : 0;
    show_progress(task, "Backing up");
    for (int attempt = 1;; attempt++) {
        struct usable_backup backup = {0};
        struct error failure = ERROR_INIT;
        if (await_running_backup(task, err) != STATUS_OK) {
            return (int)err->code;
        }
        if ((find_backup(task, &backup, ERROR_IGNORED) == STATUS_OK && is_complete(task, &backup) &&
             !backup.is_future && backup.created_ns >= since_ns) ||
            create_backups(task, &failure) == STATUS_OK) {
            return STATUS_OK;
        }
        if (attempt == ATTEMPTS_MAX || ends_run(task, &failure) || look(task, ERROR_IGNORED) != STATUS_OK ||
            task->running_backups == 0) {
            *err = failure;
            return error_prefix(err, "Its backup failed");
        }
    }
}

/* ---- the plan ---- */

static int configure_cluster(struct op *op, const Covey__V1__ProtectionStep *step, struct error *err)
{
    struct arena *arena = op_arena(op);
    struct settings changes = {0};
    Covey__Internal__V1__SetConfigRequest request = COVEY__INTERNAL__V1__SET_CONFIG_REQUEST__INIT;
    changes_from_map(&changes, step->config, step->n_config, arena);
    request.config = settings_to_map(&changes, &covey__internal__v1__set_config_request__config_entry__descriptor,
                                     &request.n_config, arena);
    const struct self_request call = {.service = "covey.internal.v1.Control",
                                      .method = "SetConfig",
                                      .request = &request.base,
                                      .key = arena_printf(arena, "protection %s", op_uuid(op))};
    return self_request_send(&call, arena, err);
}

static int apply_changes(struct op *op, const Covey__V1__ProtectionPlan *plan, struct error *err)
{
    for (size_t i = 0; i < plan->n_steps; i++) {
        const Covey__V1__ProtectionStep *step = plan->steps[i];
        struct instance *instance = NULL;
        if (step->n_config > 0 && str_empty(step->instance) && configure_cluster(op, step, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (step->n_config > 0 && !str_empty(step->instance) && !op_taken_up(op) &&
            instance_find(op_project(op), step->instance, op_arena(op), &instance, NULL, ERROR_IGNORED) == STATUS_OK) {
            instance_event("instance-updated", instance, op_requestor(op), NULL);
        }
    }
    op_tell(op);
    return STATUS_OK;
}

/* A failure of the replicas does not keep the instance from its backup. The first failure is reported. */
static int run_task(struct task *task, const Covey__V1__ProtectionPlan *plan, struct error *err)
{
    if (!plan->failover && !plan->backups) {
        return await_removal(task, err);
    }
    if (look(task, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!member_online(the_daemon, task->now.instance->member)) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "Its member %s is offline, so no copy is made before that returns; protect it again then, or the "
                  "first copies wait for their schedules",
                  task->now.instance->member_name);
        return error_blame_member(err, task->now.instance->member_name);
    }
    struct error second = ERROR_INIT;
    const int status = plan->failover ? await_replicas(task, err) : STATUS_OK;
    if (status != STATUS_OK && ends_run(task, err)) {
        return status;
    }
    if (plan->backups && await_backup(task, &second) != STATUS_OK && (status == STATUS_OK || ends_run(task, &second))) {
        *err = second;
        return (int)err->code;
    }
    if (status != STATUS_OK || !plan->automatic) {
        return status;
    }
    return await_failover(task, err);
}

static int run_plan(struct op *op, struct error *err)
{
    const Covey__V1__ProtectionPlan *plan =
        (const Covey__V1__ProtectionPlan *)op_request(op, &covey__v1__protection_plan__descriptor, err);
    const int64_t began_ns = time_unix_ns() / 1000000 * 1000000; /* backups have whole milliseconds */
    struct error first = ERROR_INIT;
    size_t failures = 0;
    if (plan == NULL || apply_changes(op, plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < plan->n_steps && !str_empty(plan->steps[i]->instance); i++) {
        struct task task = {
            .op = op, .step = plan->steps[i], .began_ns = began_ns, .until_ms = time_mono_ms() + VOLUME_COPY_MS};
        struct error failure = ERROR_INIT;
        arena_init(&task.arena);
        const int status = run_task(&task, plan, &failure);
        arena_clear(&task.arena);
        if (status != STATUS_OK && ends_run(&task, &failure)) {
            *err = failure;
            return status;
        }
        if (status != STATUS_OK && failures++ == 0) {
            first = failure;
            error_prefix(&first, "Instance \"%s\"", task.step->instance);
        }
    }
    if (failures == 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "The keys are set, but %zu instance%s not ready. %.900s",
                     failures, failures == 1 ? " is" : "s are", first.text);
}

const struct op_kind protection__kind = {.type = KIND_PROTECT,
                                         .description = "Changing the protection of instances",
                                         .class = OP_TASK,
                                         .may_cancel = true,
                                         .ends_at_stop = true,
                                         .run = run_plan};
