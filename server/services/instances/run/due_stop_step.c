/* See power_steps.h. The exit step records the result of a stop. */
#include "power_steps.h"

#include "halted.h"
#include "lifecycle.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/services/instances/read/pass_instance.h"

enum { IGNORED_STOP_MS = 3600 * 1000 }; /* the longest boot.host_shutdown_timeout */

struct running_since { /* the first pass that found the instance running with this stop */
    int64_t generation, ms;
};

static int find_due_stops(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT id, node_id FROM instances WHERE power IN ('stopping', 'overdue') AND phase = ?1"
                  " AND NOT EXISTS (SELECT 1 FROM operations WHERE uuid = power_operation AND status < ?2)",
                  "ii", (int64_t)PHASE_CREATED, (int64_t)OP_SUCCESS);
    return reconcile_list_add_rows(owed, s, err);
}

static int run_due_stop(struct pass *pass, struct error *err)
{
    struct running_since *since = pass->state;
    struct pass_instance found = {0};
    if (pass_instance_find(pass, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = found.instance;
    const struct power *power = &instance->power;
    if (!power_awaits_exit(power->state) || power->pending || !attach_member_ready(instance->member) ||
        attach_member_stopping(instance->member)) {
        return STATUS_OK;
    }
    const int64_t code = instance_status(the_daemon, instance->member, instance->project, instance->name, NULL);
    if (code == CODE_STOPPED && power->state == POWER_STOPPING) { /* a host that has never run it reports nothing */
        job_end(&pass->job);
        instance_examine_stopped(instance);
    }
    if (!code_alive(code) || instance->member_state != MEMBER_CREATED) {
        return STATUS_OK;
    }
    if (since->ms == 0 || since->generation != power->generation) {
        *since = (struct running_since){power->generation, time_mono_ms()};
    }
    const int64_t age_ms = time_mono_ms() - since->ms;
    pass->outcome = PASS_LATER;
    if (age_ms >= IGNORED_STOP_MS) {
        return power_write(&(struct power_change){.instance = instance->id,
                                                  .event = POWER_STOP_REFUSED,
                                                  .generation = power->generation},
                           err);
    }
    return power->state == POWER_STOPPING ? instance_repeat_stop(instance, found.spec, age_ms, pass->arena, err)
                                          : STATUS_OK;
}

/* Its job lets the check of the exit pass. */
const struct reconcile_step due_stop_step = {.name = "due-stop",
                                             .job = JOB_INSPECT,
                                             .member_limit = INSTANCE_STATE_PARALLEL,
                                             .state_size = sizeof(struct running_since),
                                             .find = find_due_stops,
                                             .run = run_due_stop};
