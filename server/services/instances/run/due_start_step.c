/* See power_steps.h. A pass waits for the first attempt of its start, so lower priorities begin afterwards. */
#include "power_steps.h"

#include "automatic_start.h"
#include "due_start.h"
#include "missing.h"
#include "power.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/services/instances/read/pass_instance.h"

enum {
    PAUSE_MS_MAX = 60 * 1000,      /* between the attempts for one instance */
    MISSING_PAUSE_MS = 600 * 1000, /* the same while its host lacks something, in case a start can do without */
    STILL_RUNNING_MS = 30 * 1000,  /* a host may still be carrying out a stop whose call has failed */
};

/* Only a record whose operation has ended counts. A member's restore decides itself which instances start. */
#define DUE_STARTS                                                                                                     \
    " FROM instances_due_starts d CROSS JOIN instances i ON i.id = d.instance_id WHERE i.phase = ?1"                   \
    " AND (SELECT state FROM nodes WHERE id = i.node_id) = ?2"                                                         \
    " AND NOT EXISTS (SELECT 1 FROM operations WHERE uuid = d.operation AND status < ?3)"                              \
    " AND i.node_id NOT IN (SELECT node_id FROM operations WHERE status < ?3 AND type = ?4 AND node_id IS NOT NULL)"
#define DUE_START_VALUES (int64_t) PHASE_CREATED, (int64_t)MEMBER_CREATED, (int64_t)OP_SUCCESS, (int64_t)KIND_RESTORE

struct attempts { /* for one record, while its member stays connected */
    char operation[37];
    int64_t since_ms;
    int64_t pause_ms, next_ms;     /* 0 before the first attempt */
    int64_t alive_since_ms;        /* or 0 */
    int64_t missing_since_ms;      /* or 0 if the host lacks nothing */
    char reported[ERROR_TEXT_MAX]; /* the cause that the doctor has been given */
};

struct due {
    struct pass *pass;
    struct pass_instance found;
    const char *operation; /* NULL if no start is due */
};

static int find_due_starts(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    if (reconcile_list_add_rows(owed, sql_query(sql, "SELECT i.id, i.node_id" DUE_STARTS, "iiii", DUE_START_VALUES),
                                err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct reconcile_item *item = owed->items; item != owed->items + owed->count; item++) {
        struct instance *instance = NULL;
        if (instance_load_id(sql, item->id, owed->arena, &instance, err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *priority = settings_get(&instance->expanded.config, "boot.autostart.priority");
        item->priority = priority != NULL ? strtoll(priority, NULL, 10) : 0;
    }
    return STATUS_OK;
}

static int read_due(struct sql *sql, void *ud, struct error *err)
{
    struct due *due = ud;
    struct sql_stmt *s = sql_query(sql, "SELECT d.operation" DUE_STARTS " AND d.instance_id = ?5", "iiiii",
                                   DUE_START_VALUES, due->pass->item.id);
    due->operation = sql_next(s) ? arena_strdup(due->pass->arena, sql_text(s, 0)) : NULL;
    const int status = sql_done(s, err);
    if (status != STATUS_OK || due->operation == NULL) {
        return status;
    }
    return pass_instance_load(sql, due->pass, &due->found, err);
}

static struct attempts *current_attempts(const struct due *due)
{
    struct attempts *attempts = due->pass->state;
    const int64_t now_ms = time_mono_ms();
    if (!str_eq(attempts->operation, due->operation) ||
        attach_member_connected_ms(due->found.instance->member) < now_ms - attempts->since_ms) {
        *attempts = (struct attempts){.since_ms = now_ms};
        snprintf(attempts->operation, sizeof attempts->operation, "%.36s", due->operation);
    }
    return attempts;
}

/* Another operation may have replaced the record meanwhile. */
static int write_still_running(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct due *due = ud;
    return sql_exec(sql, err, "DELETE FROM instances_due_starts WHERE instance_id = ?1 AND operation = ?2", "is",
                    due->pass->item.id, due->operation);
}

static int handle_running(struct due *due, struct attempts *attempts, struct error *err)
{
    if (attempts->alive_since_ms == 0) {
        attempts->alive_since_ms = time_mono_ms();
    }
    if (time_mono_ms() - attempts->alive_since_ms < STILL_RUNNING_MS) {
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_still_running, due, NULL, NULL, NULL, err);
}

static int attempt_start(const struct due *due, struct attempts *attempts, struct error *err)
{
    Covey__V1__Operation *operation = NULL;
    const bool is_first = attempts->pause_ms == 0;
    const int64_t pause_ms = is_first ? INSTANCE_SWEEP_MS : 2 * attempts->pause_ms;
    attempts->pause_ms = pause_ms < PAUSE_MS_MAX ? pause_ms : PAUSE_MS_MAX;
    attempts->next_ms = time_mono_ms() + attempts->pause_ms;
    job_end(&due->pass->job); /* the start is a job of its own */
    if (automatic_start_resume(due->found.instance, due->pass->arena, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_first && operation != NULL ? automatic_start_await(&operation, due->pass->arena, err) : STATUS_OK;
}

/* After a failure, each sweep asks the host what it lacks. That costs no write while the answer stays the same. */
static int repeat_start(const struct due *due, struct attempts *attempts, struct error *err)
{
    const struct instance *instance = due->found.instance;
    job_end(&due->pass->job); /* a slow disk must not keep the instance busy */
    const char *missing = missing_find(instance, due->found.spec, due->pass->arena);
    const char *cause = missing != NULL ? missing : instance->power.error;
    const int64_t now_ms = time_mono_ms();
    if (missing != NULL && attempts->missing_since_ms == 0) {
        attempts->missing_since_ms = now_ms;
    }
    const bool is_time = missing != NULL ? now_ms - attempts->missing_since_ms >= MISSING_PAUSE_MS
                                         : attempts->missing_since_ms != 0 || now_ms >= attempts->next_ms;
    if (is_time) {
        attempts->missing_since_ms = 0;
        return attempt_start(due, attempts, err);
    }
    if (!str_eq(attempts->reported, cause) && missing_report(instance, cause, due->pass->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    snprintf(attempts->reported, sizeof attempts->reported, "%s", cause);
    return STATUS_OK;
}

static int run_due_start(struct pass *pass, struct error *err)
{
    struct due due = {.pass = pass};
    Covey__Internal__V1__ListInstancesResponse *list = NULL;
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_due, &due, NULL, err);
    if (status != STATUS_OK || due.operation == NULL || due.found.instance->member != pass->item.member) {
        return status; /* after a move, the next sweep queues it in the order of the new member */
    }
    const struct instance *instance = due.found.instance;
    struct attempts *attempts = current_attempts(&due);
    pass->outcome = PASS_LATER;
    const bool has_failed = instance->power.state == POWER_RUNNING && !str_empty(instance->power.error);
    if (instance->power.pending || !power_should_run(instance->power.state) ||
        (!has_failed && time_mono_ms() < attempts->next_ms)) {
        return STATUS_OK;
    }
    pass->outcome = PASS_AWAITS_MEMBER;
    if (!member_online(the_daemon, instance->member) || !attach_member_ready(instance->member) ||
        attach_member_stopping(instance->member)) {
        return STATUS_OK;
    }
    if (power_list_host(instance->member, pass->arena, &list, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct power_report host = power_find_report(list, instance->project, instance->name);
    if (host.alive) {
        pass->outcome = PASS_LATER;
        return handle_running(&due, attempts, err);
    }
    attempts->alive_since_ms = 0;
    if (!list->autostart_done) { /* the member's own starts come first */
        return STATUS_OK;
    }
    pass->outcome = PASS_LATER;
    const bool has_exited = power_observe(&instance->power, &host) != POWER_NO_EVENT; /* that is for the exit step */
    if (has_exited) {
        return STATUS_OK;
    }
    return has_failed ? repeat_start(&due, attempts, err) : attempt_start(&due, attempts, err);
}

const struct reconcile_step due_start_step = {.name = "due-start",
                                              .job = JOB_DUE_START,
                                              .member_limit = INSTANCE_BULK_PARALLEL,
                                              .state_size = sizeof(struct attempts),
                                              .find = find_due_starts,
                                              .run = run_due_start};
