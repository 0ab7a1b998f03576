/* Fences one instance on a member that is online, in place of the end of that member's lease. The caller holds the
 * instance until the switch, so nothing starts it in between. A new leader repeats all of this. */
#include "failover.h"

#include "data_loss.h"
#include "proto/core/hint.h"
#include "proto/core/time_units.h"
#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/run/lost_data.h"
#include "server/services/instances/run/power.h"
#include "server/services/instances/run/shutdown.h"

enum { CRASH_LEAD_S = 600 }; /* a crash that is this much older than the known loss has another cause */

int live_source_is_due(struct sql *sql, const struct failover_switch *over, bool *is_due, struct error *err)
{
    const bool is_promotion = over->target != 0;
    struct instance *instance = NULL;
    struct replica_choice choice;
    int64_t count = 0;
    *is_due = false;
    const int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM instances i WHERE i.id = ?3 AND" TO_BE_TAKEN,
                                   "iii", (int64_t)over->from, (int64_t)is_promotion, over->instance);
    if (status != STATUS_OK || count == 0) {
        return status;
    }
    if (instance_load_id(sql, over->instance, over->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const enum salvage_level level = over->as_is ? SALVAGE_AS_IS : is_promotion ? SALVAGE_COMPLETE : SALVAGE_NONE;
    const struct replica_wish wish = {
        .instance = instance, .online = &over->online, .member = over->target, .level_max = level};
    if (replica_choice_make(sql, &wish, over->arena, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    *is_due = choice.chosen != NULL && (is_promotion || !choice.assessment.suspended);
    return STATUS_OK;
}

struct source {
    struct held *held;
    struct failover_switch over;
    bool is_due;
    Covey__Internal__V1__InstanceSpec *replicated; /* see data_loss_spec() */
    int64_t down_since_ns;                         /* by the doctor's report, or 0 */
};

static int read_source(struct sql *sql, void *ud, struct error *err)
{
    struct source *in = ud;
    const struct instance *instance = in->held->instance;
    struct arena *arena = in->over.arena;
    if (live_source_is_due(sql, &in->over, &in->is_due, err) != STATUS_OK ||
        data_loss_spec(sql, instance, arena, &in->replicated, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, &in->down_since_ns, err,
                       "SELECT coalesce(min(max(first_seen_date, returned_date)), 0) FROM warnings"
                       " WHERE type_code = ?1 AND entity = ?2 AND status <> ?3",
                       "isi", (int64_t)WARNING_INSTANCE_NOT_RUNNING,
                       instance_url(arena, "instances", instance->project, instance->name), (int64_t)WARNING_RESOLVED);
}

/* Programs that cannot read their own files crash, and so does their instance. */
static bool has_failed_with_pool(const struct source *in)
{
    const int64_t known_ns = data_loss_since_ns(in->held->id), lost_ns = known_ns != 0 ? known_ns : time_unix_ns();
    return in->held->instance->power.state == POWER_FAILED &&
           (in->down_since_ns == 0 || in->down_since_ns >= lost_ns - CRASH_LEAD_S * NS_PER_S);
}

/* The new generation makes the host refuse a late start from a former leader. The due start brings the instance up
 * again if no switch follows. */
static int kill_run(struct held *held, enum power_event event, struct error *err)
{
    struct power_change request = {.instance = held->id, .event = event, .due_from = op_uuid(held->op)};
    if (power_write(&request, err) != STATUS_OK || held_load(held, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = held->instance;
    const bool was_alive = code_alive(held_status(held));
    data_loss_begin_stop(held->id);
    const int status = instance_shut_down(held->job, instance, held->spec, SHUTDOWN_KILL, err);
    data_loss_end_stop(held->id, status == STATUS_OK);
    if (status != STATUS_OK) {
        error_prefix(err, "Failed to stop instance \"%s\" on %s", instance->name, instance->member_name);
        return error_hint(err, "if its processes wait for a pool that hangs, repair that pool or switch the host off");
    }
    instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
    if (was_alive) {
        instance_event("instance-stopped", instance, op_requestor(held->op), NULL);
    }
    crash_point("takeover:stopped");
    return STATUS_OK;
}

int live_source_stop(struct held *held, const struct failover_switch *model, bool *is_fenced, struct error *err)
{
    struct source in = {.held = held, .over = *model};
    const bool is_promotion = model->target != 0;
    *is_fenced = false;
    in.over.arena = &held->arena;
    in.over.instance = held->id;
    online_members(&in.over.online, &held->arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_source, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_promotion && !in.is_due) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance or its replica was changed meanwhile");
    }
    if (!in.is_due) {
        return STATUS_OK;
    }
    const bool revives = !is_promotion && has_failed_with_pool(&in);
    const bool leaves = is_promotion || lost_data_find(model->from, in.replicated, &held->arena) != NULL;
    /* An XFS is mounted again when the failover has killed its last user. A crashed instance then starts in place. */
    if ((leaves || revives) && kill_run(held, revives ? POWER_AUTOSTART : POWER_RESUME, err) != STATUS_OK) {
        return (int)err->code;
    }
    *is_fenced = leaves;
    return STATUS_OK;
}
