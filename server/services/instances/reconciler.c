/* The reconciler's steps for instances, and the periodic sweep that finds their work. See docs/design/jobs.md. */
#include "server/core/scheduler/reconcile.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/instances/admission/admission_audit.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/change/cleanup_step.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/read/unknown_states.h"
#include "server/services/instances/run/checks.h"
#include "server/services/instances/run/power_steps.h"
#include "server/services/instances/run/restart_delay.h"
#include "server/services/volumes/volumes.h"

/* Calls no member. Work that needs one belongs in a step. */
static void run_sweep(void)
{
    struct error err = ERROR_INIT;
    restart_delay_prune(time_mono_ms());
    /* This goes first, because it does not report an instance whose due start is being repeated. */
    if (instances_check_power_if_changed(&err) != STATUS_OK) {
        scheduler_fail(&err);
    }
    volumes_sweep();
    reconcile_sweep();
    admission_audit_sweep();
    if (unknown_states_announce(&err) != STATUS_OK) {
        scheduler_fail(&err);
    }
}

void instances_sweep_register(void)
{
    static const struct scheduler_job sweep = {
        .name = "sweep", .interval_ms = INSTANCE_SWEEP_MS, .run = run_sweep, .settles = true, .while_blocked = true};
    scheduler_add(&sweep);
    reconcile_add(&exit_step);
    reconcile_add(&apply_step);
    reconcile_add(&due_start_step);
    reconcile_add(&due_stop_step);
    reconcile_add(&cleanup_step);
    reconcile_add(&saved_state_step);
    copies_register();
}
