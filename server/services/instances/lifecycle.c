/* Starting, stopping, restarting, freezing. Handlers and runs on the leader; the member does the work. Every run may begin again at a new leader:
 * what the agent repeats harmlessly is repeated, what must be judged once (was it stopped when the request came?) is stored in the request. */
#include "handlers.h"
#include "lifecycle.h"
#include "automatic_start.h"
#include "halted.h"
#include "nics.h"
#include "ready.h"
#include "shared_root.h"
#include "snapshots.h"

#include "covey/internal/v1/instance.pb-c.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/cluster/members.h"
#include "server/services/volumes/remote.h"
#include "server/core/warnings/warnings.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ARG_PROJECT, ARG_NAME, ARG_ACTION, ARG_FORCE, ARG_TIMEOUT, ARG_WAS, ARG_COUNT };
static const char *const actions[] = {"start", "stop", "restart", "freeze", "unfreeze"};
enum { ACTION_COUNT = sizeof actions / sizeof *actions };

struct change { /* one state change; stored as a StoredStateChange */
    const char *project, *name;
    const char *action;
    bool force;
    int64_t timeout_s; /* -1 = no limit */
    int64_t was;       /* live status when the request came; 0 = unknown, an operation was under way */
    struct start_condition condition;
};

/* That it was not started with its member. */
static int end_warning(struct sql *sql, const struct instance *instance, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const char *url = instance_url(&arena, "instances", instance->project, instance->name);
    int status = warnings_settle(sql, WARNING_AUTOSTART, url, time_unix_ns(), err);
    arena_clear(&arena);
    return status;
}

static int write_started(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct steps *in = ud;
    int status = config_put(sql, in->instance->id, "volatile.last_state.power", "RUNNING", err);
    for (size_t i = 0; status == STATUS_OK && in->started != NULL && i < in->started->n_volatile_; i++) {
        const char *key = in->started->volatile_[i]->key;
        if (str_prefix(key, "volatile.") && strlen(key) <= SETTING_KEY_MAX &&
            strlen(in->started->volatile_[i]->value) <= SETTING_VALUE_MAX) {
            status = config_put(sql, in->instance->id, key, in->started->volatile_[i]->value, err);
        }
    }
    status = status == STATUS_OK ? end_warning(sql, in->instance, err) : status;
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE instances SET last_use_date = ?2 WHERE id = ?1", "ii",
                                          in->instance->id, time_unix_ns())
                               : status;
}

static int write_stopped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const int64_t id = ((const struct steps *)ud)->instance->id;
    if (config_put(sql, id, "volatile.last_state.power", "STOPPED", err) != STATUS_OK ||
        instance_clear_ready(sql, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_forget_interfaces(sql, id, err);
}

static int write_stopped_for_good(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    if (write_stopped(sql, ud, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET phase = ?2, operation = '' WHERE id = ?1", "ii",
                    ((const struct steps *)ud)->instance->id, (int64_t)PHASE_DELETING);
}

static int write_not_ready(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return instance_clear_ready(sql, ((const struct steps *)ud)->instance->id, err);
}

int instance_step(struct op *op, const char *what, db_write_fn fn, void *ud, int64_t id, struct error *err)
{
    char name[48];
    snprintf(name, sizeof name, "%s-%" PRId64, what, id);
    return op != NULL ? op_write(op, name, fn, ud, NULL, err)
                      : daemon_write(the_daemon, NULL, fn, ud, NULL, NULL, NULL, err);
}

int instance_record_stop(struct op *op, const struct instance *instance, bool to_delete, struct error *err)
{
    struct steps in = {.instance = instance};
    return instance_step(op, "stopped", to_delete ? write_stopped_for_good : write_stopped, &in, instance->id, err);
}

int instance_remove_ephemeral(struct op *op, const struct instance *instance,
                              const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    if (instance_remove(instance, spec, op, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event("instance-deleted", instance, op != NULL ? op_requestor(op) : NULL, NULL);
    return STATUS_OK;
}

/* ---- one change ---- */

/* Files may have to get new owners first, which takes as long as there are files: the operation tells how far that is. */
static int start_patiently(struct op *op, const struct instance *instance,
                           const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                           const Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    bool told = false;
    for (;;) {
        ProtobufCMessage *answer = NULL;
        int status = leads_still(err);
        status = status != STATUS_OK ? status
                                     : agent_call(the_daemon, instance->member, "StartInstance", &spec->base, &answer,
                                                  arena, INSTANCE_START_MS, err);
        *out = (const Covey__Internal__V1__StartInstanceResponse *)answer;
        bool again = status == STATUS_OK && *out != NULL && !str_empty((*out)->progress);
        if (op != NULL && (again || told)) {
            op_set_metadata(op, "container_progress", json_string(again ? (*out)->progress : ""));
        }
        if (!again) {
            return status;
        }
        told = true;
    }
}

int instance_start(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                   struct arena *arena, struct error *err)
{
    struct steps in = {.instance = instance};
    struct remote_volumes volumes;
    if (instance_nics_prepare_start(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Before the start, because the new guest may declare itself ready before the start is recorded. */
    if (instance_is_ready(instance) && instance_step(op, "not-ready", write_not_ready, &in, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = remote_volumes_come(spec->volumes, spec->n_volumes, instance->member, arena, &volumes, err);
    if (status == STATUS_OK) {
        status = start_patiently(op, instance, spec, arena, &in.started, err);
        if (status == STATUS_FAILED_PRECONDITION && shared_root_bring(spec, instance->member, arena)) {
            *err = (struct error)ERROR_INIT;
            status = start_patiently(op, instance, spec, arena, &in.started, err);
        }
        remote_volumes_leave(&volumes);
    }
    if (status == STATUS_OK && in.started != NULL && in.started->pid > 0) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_RUNNING);
    }
    return status == STATUS_OK ? instance_step(op, "started", write_started, &in, instance->id, err) : status;
}

/* Without a time limit: until the instance is gone, somebody cancels, or another member leads and does this again. */
static int wait_patiently(struct op *op, const struct instance *instance, int64_t first_pid, struct error *err)
{
    for (;;) {
        int64_t pid = 0, code = instance_status(the_daemon, instance->member, instance->project, instance->name, &pid);
        if (op_cancelled(op)) {
            return error_set(err, STATUS_CANCELLED, "The stop was cancelled");
        }
        if (!daemon_leads(the_daemon)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
        if (code == CODE_STOPPED) {
            return STATUS_OK;
        }
        if (pid > 0 && first_pid > 0 && pid != first_pid) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The instance restarted instead of stopping");
        }
        usleep(INSTANCE_PATIENT_POLL_MS * 1000);
    }
}

static bool is_patient(const struct change *change)
{
    return !change->force && change->timeout_s < 0 &&
           (strcmp(change->action, "stop") == 0 || strcmp(change->action, "restart") == 0);
}

static int do_stop(struct op *op, const struct change *change, const struct instance *instance,
                   Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    if (change->was == CODE_STOPPED && instance_live_status(instance, spec, arena) == CODE_STOPPED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance is already stopped");
    }
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.spec = spec;
    request.final_stop = strcmp(change->action, "stop") == 0;
    request.force = change->force || change->timeout_s == 0;
    request.timeout_ms = is_patient(change) ? INSTANCE_PATIENT_MS : change->timeout_s * 1000;
    int64_t wait_ms = request.force ? INSTANCE_STOP_SLACK_MS : request.timeout_ms + INSTANCE_STOP_SLACK_MS, pid = 0;
    instance_status(the_daemon, instance->member, instance->project, instance->name, &pid);
    int status = agent_call(the_daemon, instance->member, "StopInstance", &request.base, &answer, arena, wait_ms, err);
    if (status == STATUS_DEADLINE_EXCEEDED && is_patient(change)) {
        *err = (struct error)ERROR_INIT;
        status = wait_patiently(op, instance, pid, err);
        if (status == STATUS_OK) { /* the host dropped its record of the request when its own wait ended */
            agent_call(the_daemon, instance->member, "StopInstance", &request.base, &answer, arena, wait_ms, ERROR_IGNORED);
        }
    }
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
    }
    return status;
}

static int do_freeze(const struct change *change, const struct instance *instance,
                     Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    bool unfreeze = strcmp(change->action, "unfreeze") == 0;
    if (!unfreeze && change->was == CODE_FROZEN) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The container is already frozen");
    }
    Covey__Internal__V1__FreezeInstanceRequest request = COVEY__INTERNAL__V1__FREEZE_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.spec = spec;
    request.unfreeze = unfreeze;
    int status = agent_call(the_daemon, instance->member, "FreezeInstance", &request.base, &answer, arena, 0, err);
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name,
                             unfreeze ? CODE_RUNNING : CODE_FROZEN);
    }
    return status == STATUS_NOT_FOUND ? error_set(err, STATUS_FAILED_PRECONDITION, "The container isn't running")
                                      : status;
}

static int stop_and_tell(struct op *op, const struct change *change, const struct instance *instance,
                         Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    if (do_stop(op, change, instance, spec, arena, err) != STATUS_OK ||
        instance_record_stop(op, instance, instance->ephemeral, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event(change->force || change->timeout_s == 0 ? "instance-stopped" : "instance-shutdown", instance,
                   op_requestor(op), NULL);
    return instance->ephemeral ? instance_remove_ephemeral(op, instance, spec, err) : STATUS_OK;
}

/* Asks the host, because the leader may not have received the report of a stop that has just ended. */
static bool host_says_stopped(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    ProtobufCMessage *state = NULL;
    struct error err = ERROR_INIT;
    return agent_call(the_daemon, instance->member, "GetInstanceState", &spec->base, &state, arena, INSTANCE_STATE_WAIT_MS, &err) == STATUS_OK &&
           ((const Covey__V1__InstanceState *)state)->status_code == CODE_STOPPED;
}

/* An instance that fails to start again stays stopped, even an ephemeral one. */
static int restart(struct op *op, const struct change *change, const struct instance *instance,
                   Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    struct error recorded = ERROR_INIT;
    if (instance_check_start_addresses(instance, err) != STATUS_OK || do_stop(op, change, instance, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = instance_start(op, instance, spec, arena, err);
    if (status != STATUS_OK && !err->not_leader && host_says_stopped(instance, spec, arena) &&
        instance_record_stop(op, instance, false, &recorded) != STATUS_OK) {
        log_warn("instance.restart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, recorded.text);
    }
    return status;
}

static int write_counts(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct instance *instance = ((const struct steps *)ud)->instance;
    return config_put(sql, instance->id, QUOTA_LEFT, NULL, err) == STATUS_OK
               ? quota_check(sql, instance->project_id, "instance start", err)
               : (int)err->code;
}

/* What a lost member held of another instance is one of its own from its first start on. */
static int count_left(struct op *op, const struct instance *instance, struct error *err)
{
    struct steps in = {.instance = instance};
    return settings_get(&instance->own.config, QUOTA_LEFT) != NULL
               ? instance_step(op, "counts", write_counts, &in, instance->id, err)
               : STATUS_OK;
}

static int apply(struct op *op, const struct change *change, const struct instance *instance,
                 Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    const char *event = NULL;
    int status = STATUS_OK;
    if (strcmp(change->action, "start") == 0) {
        status = count_left(op, instance, err);
        status = status == STATUS_OK ? instance_start(op, instance, spec, arena, err) : status;
        event = "instance-started";
    } else if (strcmp(change->action, "stop") == 0) {
        return stop_and_tell(op, change, instance, spec, arena, err);
    } else if (strcmp(change->action, "restart") == 0) {
        status = restart(op, change, instance, spec, arena, err);
        event = "instance-restarted";
    } else {
        status = do_freeze(change, instance, spec, arena, err);
        event = strcmp(change->action, "freeze") == 0 ? "instance-paused" : "instance-resumed";
    }
    if (status == STATUS_OK) {
        instance_event(event, instance, op_requestor(op), NULL);
    }
    return status;
}

static int refuse_phase(const struct instance *instance, struct error *err)
{
    return instance->phase == PHASE_CREATED
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "Instance is busy running a \"%s\" operation",
                           instance->phase == PHASE_CREATING ? "create" : "delete");
}

/* Evacuated since the request, perhaps: whatever runs there would stop the maintenance. */
static int refuse_evacuated(const struct instance *instance, const char *action, struct error *err)
{
    return instance->member_state != MEMBER_EVACUATED || strcmp(action, "stop") == 0
               ? STATUS_OK
               : error_set(err, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
}

static int change_run(struct op *op, const struct change *change, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int status = instance_find(change->project, change->name, arena, &instance, &spec, err);
    if (status != STATUS_OK || (status = instance_enter(instance->id, change->action,
                                                        change->force || change->timeout_s == 0, err)) != STATUS_OK) {
        return status;
    }
    int64_t id = instance->id;
    status = instance_find(change->project, change->name, arena, &instance, &spec,
                           err); /* what the one before has changed */
    if (status == STATUS_OK && instance->id != id) {
        status = error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    bool leaving = status == STATUS_OK && instance->ephemeral && instance->phase == PHASE_DELETING &&
                   strcmp(change->action, "stop") == 0; /* this stop, again */
    if (status == STATUS_OK && !leaving) {
        status = refuse_phase(instance, err);
        status = status == STATUS_OK ? refuse_evacuated(instance, change->action, err) : status;
    }
    /* A resumed start may have changed the time of the last use itself. */
    if (status == STATUS_OK && change->condition.member != 0 &&
        !(op_taken_up(op) && code_alive(instance_live_status(instance, spec, arena)))) {
        status = start_condition_check(&change->condition, instance, err);
    }
    if (status == STATUS_OK) {
        spec->automatic_start = change->condition.member != 0;
        spec->operation = (char *)op_uuid(op);
        status = apply(op, change, instance, spec, arena, err);
    }
    instance_leave(id);
    if (status == STATUS_OK && (strcmp(change->action, "start") == 0 || strcmp(change->action, "restart") == 0)) {
        snapshot_at_start(op, instance);
    }
    return status;
}

/* ---- the operation of one instance ---- */

static Covey__Internal__V1__StoredStateChange *change_pack(const struct change *change, struct arena *arena)
{
    Covey__Internal__V1__StoredStateChange *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__stored_state_change__init(out);
    out->if_member = change->condition.member;
    out->if_created_ns = change->condition.created_ns;
    out->if_last_use_ns = change->condition.used_ns;
    out->values = arena_alloc(arena, ARG_COUNT * sizeof *out->values);
    out->n_values = ARG_COUNT;
    out->values[ARG_PROJECT] = (char *)change->project;
    out->values[ARG_NAME] = (char *)change->name;
    out->values[ARG_ACTION] = (char *)change->action;
    out->values[ARG_FORCE] = change->force ? "1" : "0";
    out->values[ARG_TIMEOUT] = arena_printf(arena, "%" PRId64, change->timeout_s);
    out->values[ARG_WAS] = arena_printf(arena, "%" PRId64, change->was);
    return out;
}

static int change_unpack(struct op *op, struct change *out, struct error *err)
{
    const Covey__Internal__V1__StoredStateChange *list =
        (const void *)op_request(op, &covey__internal__v1__stored_state_change__descriptor, err);
    if (list == NULL) {
        return err->code;
    }
    if (list->n_values != ARG_COUNT ||
        parse_i64(list->values[ARG_TIMEOUT], -1, INT64_MAX / 2000, &out->timeout_s) != 0 ||
        parse_i64(list->values[ARG_WAS], 0, 1000, &out->was) != 0) {
        return error_set(err, STATUS_INTERNAL, "stored request of a state change is not valid");
    }
    out->project = list->values[ARG_PROJECT];
    out->name = list->values[ARG_NAME];
    out->action = list->values[ARG_ACTION];
    out->force = strcmp(list->values[ARG_FORCE], "1") == 0;
    out->condition = (struct start_condition){
        .member = list->if_member, .created_ns = list->if_created_ns, .used_ns = list->if_last_use_ns};
    return STATUS_OK;
}

static int one_run(struct op *op, struct error *err)
{
    struct change change;
    int status = change_unpack(op, &change, err);
    return status == STATUS_OK ? change_run(op, &change, op_arena(op), err) : status;
}

/* ---- of all instances of a project ---- */

struct all {
    struct op *op;
    const struct change *change;
    struct instance *items;
    size_t count, next, failed;
    pthread_mutex_t lock; /* protects next, failed, first */
    struct error first;
};

static int read_all(struct sql *sql, void *ud, struct error *err)
{
    struct all *all = ud;
    struct instance_filter filter = {.project = all->change->project};
    return instances_load(sql, &filter, false, op_arena(all->op), &all->items, &all->count, err);
}

/* Those already in the wanted state are left alone. */
static bool wanted(const char *action, int64_t code)
{
    if (strcmp(action, "start") == 0) {
        return code == CODE_STOPPED;
    }
    if (strcmp(action, "unfreeze") == 0) {
        return code == CODE_FROZEN;
    }
    return strcmp(action, "stop") == 0 ? code_alive(code) : code == CODE_RUNNING;
}

static void *all_worker(void *ud)
{
    struct all *all = ud;
    for (;;) {
        pthread_mutex_lock(&all->lock);
        const struct instance *one = all->next < all->count ? &all->items[all->next++] : NULL;
        pthread_mutex_unlock(&all->lock);
        if (one == NULL) {
            return NULL;
        }
        if (one->phase != PHASE_CREATED || refuse_evacuated(one, all->change->action, ERROR_IGNORED) != STATUS_OK ||
            !wanted(all->change->action, instance_status(the_daemon, one->member, one->project, one->name, NULL))) {
            continue;
        }
        struct arena arena;
        struct error err = ERROR_INIT;
        struct change change = *all->change;
        change.name = one->name;
        arena_init(&arena);
        if (change_run(all->op, &change, &arena, &err) != STATUS_OK) {
            pthread_mutex_lock(&all->lock);
            if (all->failed++ == 0) {
                all->first = err;
                error_prefix(&all->first, "Instance \"%s\"", one->name);
            }
            pthread_mutex_unlock(&all->lock);
        }
        arena_clear(&arena);
    }
}

static int all_run(struct op *op, struct error *err)
{
    struct change change;
    struct all all = {.op = op, .change = &change, .lock = PTHREAD_MUTEX_INITIALIZER, .first = ERROR_INIT};
    int status = change_unpack(op, &change, err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_all, &all, NULL, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    pthread_t threads[INSTANCE_BULK_PARALLEL];
    size_t count = 0;
    while (count < INSTANCE_BULK_PARALLEL - 1 && count + 1 < all.count &&
           pthread_create(&threads[count], NULL, all_worker, &all) == 0) {
        count++;
    }
    all_worker(&all);
    for (size_t i = 0; i < count; i++) {
        pthread_join(threads[i], NULL);
    }
    if (all.failed > 0) {
        *err = all.first;
        if (all.failed > 1) {
            error_prefix(err, "%zu instances failed, the first", all.failed);
        }
    }
    return all.failed > 0 ? (int)all.first.code : STATUS_OK;
}

static const struct op_kind one_kinds[ACTION_COUNT] = {
    {.type = KIND_START, .description = "Starting instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_STOP, .description = "Stopping instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_RESTART, .description = "Restarting instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_FREEZE, .description = "Freezing instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_UNFREEZE, .description = "Unfreezing instance", .class = OP_TASK, .run = one_run},
};
static const struct op_kind all_kinds[ACTION_COUNT] = {
    {.type = KIND_ALL_START, .description = "Starting instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_STOP, .description = "Stopping instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_RESTART, .description = "Restarting instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_FREEZE, .description = "Freezing instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_UNFREEZE, .description = "Unfreezing instance", .class = OP_TASK, .run = all_run},
};

/* Those without a time limit run until a user ends them: so many at most that others find a worker, and they can be cancelled. */
static const struct op_kind patient_kinds[] = {
    {.type = KIND_STOP_PATIENT,
     .description = "Stopping instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = one_run},
    {.type = KIND_RESTART_PATIENT,
     .description = "Restarting instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = one_run},
    {.type = KIND_ALL_STOP_PATIENT,
     .description = "Stopping instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = all_run},
    {.type = KIND_ALL_RESTART_PATIENT,
     .description = "Restarting instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = all_run},
};

static const struct op_kind *kind_of(const struct change *change, size_t action, bool all)
{
    size_t restarts = strcmp(change->action, "restart") == 0;
    return is_patient(change) ? &patient_kinds[restarts + (all ? 2 : 0)] : all ? &all_kinds[action] : &one_kinds[action];
}

/* ---- handlers ---- */

static int change_read(const Covey__V1__UpdateInstanceStateRequest *request, struct change *out, size_t *action,
                       struct error *err)
{
    *action = 0;
    while (*action < ACTION_COUNT && !str_eq(actions[*action], request->action)) {
        ++*action;
    }
    if (*action == ACTION_COUNT) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown action: '%.64s'", request->action);
    }
    if (request->stateful) {
        return error_set(err, STATUS_UNIMPLEMENTED, "not implemented: stateful");
    }
    bool given = request->_timeout_case != COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST___TIMEOUT__NOT_SET;
    out->action = actions[*action];
    out->force = request->force;
    out->timeout_s = given && request->timeout >= 0 ? request->timeout : -1;
    return out->timeout_s <= INT64_MAX / 2000 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid timeout");
}

/* What is known to fail is refused before an operation exists: callers hear it at once, and in the same way each time. */
static int refuse_in_vain(const struct change *change, struct error *err)
{
    const char *reason = NULL;
    if (change->was == 0) {
        return STATUS_OK;
    }
    if (change->condition.member != 0 && code_alive(change->was)) {
        return error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
    }
    if (strcmp(change->action, "start") == 0) {
        reason = code_alive(change->was) ? "The instance is already running" : NULL;
    } else if (strcmp(change->action, "stop") == 0 || strcmp(change->action, "restart") == 0) {
        reason = change->was == CODE_STOPPED ? "The instance is already stopped" : NULL;
    } else if (change->was == CODE_STOPPED) {
        reason = "The container isn't running";
    } else if (change->was == CODE_FROZEN && strcmp(change->action, "freeze") == 0) {
        reason = "The container is already frozen";
    }
    return reason == NULL ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "%s", reason);
}

int update_instance_state(struct rpc_call *call, const Covey__V1__UpdateInstanceStateRequest *request,
                          Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct change change = {.project = project_or_default(request->project), .name = request->name};
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    size_t action = 0;
    int status = change_read(request, &change, &action, err);
    if (status != STATUS_OK || (status = start_condition_read(call, &change.condition, err)) != STATUS_OK) {
        return status;
    }
    int checks = instance_find(change.project, change.name, arena, &instance, &spec, err);
    checks = checks == STATUS_OK ? start_condition_check(&change.condition, instance, err) : checks;
    checks = checks == STATUS_OK ? instance_reachable(instance, err) : checks;
    checks = checks == STATUS_OK ? refuse_evacuated(instance, change.action, err) : checks;
    if (checks == STATUS_OK && (!instance_busy(instance->id) || busy_with(BUSY_INSTANCE, instance->id, HALTED_ACTION))) {
        change.was = instance_live_status(instance, spec, arena);
        checks = refuse_in_vain(&change, err);
    }
    struct op_spec op = {.kind = kind_of(&change, action, false),
                         .project = change.project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(arena, change.project, change.name),
                         .request = &change_pack(&change, arena)->base};
    status = op_create_checked(call, &op, checks, response, err);
    return status;
}

int update_instances_state(struct rpc_call *call, const Covey__V1__UpdateInstancesStateRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct change change = {.project = project_or_default(request->project), .name = ""};
    size_t action = 0;
    if (request->state == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "No state provided");
    }
    int status = change_read(request->state, &change, &action, err);
    if (status == STATUS_OK) {
        struct op_spec op = {.kind = kind_of(&change, action, true),
                             .project = change.project,
                             .request = &change_pack(&change, arena)->base};
        status = op_create(call, &op, response, err);
    }
    return status;
}

void lifecycle_register(void)
{
    for (size_t i = 0; i < ACTION_COUNT; i++) {
        op_register(&one_kinds[i]);
        op_register(&all_kinds[i]);
    }
    for (size_t i = 0; i < sizeof patient_kinds / sizeof *patient_kinds; i++) {
        op_register(&patient_kinds[i]);
    }
}
