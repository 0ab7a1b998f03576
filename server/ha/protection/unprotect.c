/* Undoes protect.c: the keys get the values in the instances' records. */
#include "protection.h"

#include "server/ha/replicas/replicas.h"
#include "server/services/instances/policy/protection_record.h"

static int describe_step(struct sql *sql, struct protection_plan *plan, const struct protection_step *step,
                         struct error *err)
{
    struct protection next;
    if (protection__assess(sql, &step->next, &plan->online, plan->arena, &next, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (next.wanted_replicas > 0) {
        ADD_TEXT(step->shown, effects, plan->arena,
                 "It keeps replicas, because " REPLICA_MEMBERS " was set otherwise, on it or on a profile.");
    }
    if (protection__has_backups(&next)) {
        ADD_TEXT(step->shown, effects, plan->arena,
                 "It is still backed up to %s %s, because backups.schedule was set otherwise, on it or on a profile.",
                 next.backups.plan.target, protection__schedule_text(next.backups.plan.schedule, plan->arena));
    }
    protection__compare(&step->now, &next, &step->shown->warnings, &step->shown->n_warnings, plan->arena);
    return STATUS_OK;
}

static int revert_step(struct sql *sql, struct protection_plan *plan, struct protection_step *step, struct error *err)
{
    struct instance *next = &step->next;
    if (step->record.count == 0) {
        ADD_TEXT(step->shown, effects, plan->arena, "It has no changes by \"covey protect\" to undo.");
    }
    protection__revert(plan, step, &step->record);
    step->record = (struct settings){0};
    next->expanded = (struct spec){0};
    if (instance_expand(sql, next->profile_ids, next->profile_count, &next->own, &next->expanded, plan->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return describe_step(sql, plan, step, err);
}

static bool is_planned(const struct protection_plan *plan, int64_t instance)
{
    for (size_t i = 0; i < plan->step_count; i++) {
        if (plan->steps[i].next.id == instance) {
            return true;
        }
    }
    return false;
}

/* Counts the other instances that were protected with automatic failover, or have replicas. */
static int count_dependents(struct sql *sql, const struct protection_plan *plan, size_t *out, struct error *err)
{
    struct instance *all = NULL;
    size_t count = 0;
    const int status = instances_load(sql, &(struct instance_filter){0}, true, plan->arena, &all, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const struct settings record =
            protection__read_record(settings_get(&all[i].own.config, PROTECTION_RECORD_KEY), plan->arena);
        *out += !is_planned(plan, all[i].id) &&
                (replicas_wanted(&all[i]) > 0 || settings_get(&record, FAILOVER_THRESHOLD_KEY) != NULL);
    }
    return status;
}

static bool has_automatic_failover(const struct settings *config)
{
    return key_integer(&server_keys, FAILOVER_THRESHOLD_KEY, settings_get(config, FAILOVER_THRESHOLD_KEY)) > 0;
}

static int revert_cluster(struct sql *sql, struct protection_plan *plan, const struct settings *former,
                          struct error *err)
{
    struct protection_step *cluster = &plan->cluster;
    size_t dependents = 0;
    if (plan->caller->restricted) {
        ADD_TEXT(cluster->shown, effects, plan->arena, "Only an administrator can change its automatic failover.");
        return STATUS_OK;
    }
    if (count_dependents(sql, plan, &dependents, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (dependents > 0) {
        ADD_TEXT(cluster->shown, effects, plan->arena, "Automatic failover stays as it is, for %zu other instance%s.",
                 dependents, dependents == 1 ? "" : "s");
        return STATUS_OK;
    }
    protection__revert(plan, cluster, former);
    if (has_automatic_failover(&cluster->next.own.config) || !has_automatic_failover(&cluster->before)) {
        ADD_TEXT(cluster->shown, effects, plan->arena, "Automatic failover gets its former settings.");
    } else {
        ADD_TEXT(cluster->shown, warnings, plan->arena,
                 "Automatic failover and fencing are turned off again, also for instances on shared storage.");
    }
    return STATUS_OK;
}

int protection__choose_undo(struct sql *sql, struct protection_plan *plan, struct error *err)
{
    struct settings former = {0};
    bool had_failover = false;
    for (size_t i = 0; i < plan->step_count; i++) {
        protection__inherit(&former, &plan->steps[i].record, plan->arena);
        had_failover = had_failover || settings_get(&plan->steps[i].record, REPLICA_MEMBERS) != NULL;
        if (revert_step(sql, plan, &plan->steps[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (former.count == 0 && had_failover && has_automatic_failover(&plan->cluster.before)) {
        ADD_TEXT(plan->cluster.shown, effects, plan->arena,
                 "Automatic failover and fencing stay on until an administrator unsets " FAILOVER_THRESHOLD_KEY ".");
    }
    return former.count > 0 ? revert_cluster(sql, plan, &former, err) : STATUS_OK;
}
