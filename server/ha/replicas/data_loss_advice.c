/* See data_loss.h. The texts change only with the facts, because each change of a condition is a write. */
#include "data_loss.h"

#include "failover.h"
#include "proto/core/time_text.h"
#include "proto/core/time_units.h"
#include "server/model/advice.h"

enum { NAMED_MAX = 5 }; /* instances; the report counts the others */

struct report {
    const struct condition *condition;
    struct arena *arena;
    struct online_members online;
    size_t count;
    Advice *replicas;     /* sentences */
    Advice *promotions;   /* a list of commands */
    const char *stuck_on; /* the member's name, if it could not stop an instance; otherwise NULL */
};

static bool uses_pool(const Covey__Internal__V1__InstanceSpec *spec, const char *pool)
{
    bool uses = spec->pool != NULL && str_eq(spec->pool->name, pool);
    for (size_t i = 0; i < spec->n_volumes && !uses; i++) {
        uses = spec->volumes[i]->volume != NULL && str_eq(spec->volumes[i]->volume->pool->name, pool);
    }
    return uses;
}

static const char *name_members(const struct replica_assessment *assessment, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < assessment->count; i++) {
        const char *separator = i + 1 == assessment->count ? " and " : ", ";
        text = arena_printf(arena, "%s%s%s", text, i > 0 ? separator : "", assessment->items[i].replica->location);
    }
    return text;
}

/* Returns the rest of a sentence about the instance. */
static Advice *predict(const struct instance *instance, const struct replica_assessment *assessment,
                       const Advice *promotion, struct arena *arena)
{
    const int64_t threshold_s = healing_threshold_ms() / 1000, since_ns = data_loss_since_ns(instance->id);
    char time[TIME_TEXT_SIZE];
    if (assessment->usable == 0) {
        return advise(arena, "cannot start from a replica (%s)", assessment->problems);
    }
    if (data_loss_blocks_stop(instance->id)) {
        return advise(arena, "cannot fail over, because %s could not stop it", instance->member_name);
    }
    if (threshold_s == 0) {
        return advise(arena, "fails over only with %p, because cluster.healing_threshold is not set", promotion);
    }
    if (assessment->suspended) {
        return advise(arena, "fails over only with %p, because it is stopped with unsent changes", promotion);
    }
    if (since_ns == 0) {
        return advise(arena, "fails over once it has been unable to use the pool for %zu s", (size_t)threshold_s);
    }
    time_text_utc(since_ns / NS_PER_S + threshold_s, time);
    return advise(arena, "fails over at %s, unless the pool works again by then", time);
}

static int add_instance(struct sql *sql, struct report *report, int64_t id, struct arena *scratch, struct error *err)
{
    struct arena *arena = report->arena;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct replica_assessment assessment;
    if (instance_load_id(sql, id, scratch, &instance, err) != STATUS_OK ||
        data_loss_spec(sql, instance, scratch, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!uses_pool(spec, report->condition->name)) {
        return STATUS_OK;
    }
    const bool is_stuck = data_loss_blocks_stop(id);
    if (is_stuck) {
        report->stuck_on = arena_strdup(arena, instance->member_name);
    }
    if (report->count++ >= NAMED_MAX) {
        return STATUS_OK;
    }
    if (replicas_assess(sql, instance, &report->online, NULL, scratch, &assessment, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Advice *promotion = ACTION(arena, REPLICA_PROMOTE, .project = instance->project, .instance = instance->name);
    report->replicas = advise(arena, "%p Instance %s has %s on %s, and %p.", report->replicas, instance->name,
                              assessment.count == 1 ? "a replica" : "replicas", name_members(&assessment, scratch),
                              predict(instance, &assessment, promotion, arena));
    if (!is_stuck && assessment.usable > 0) {
        report->promotions = advice_join(report->promotions, ", ", promotion, arena);
    }
    return STATUS_OK;
}

static int add_instances(struct sql *sql, struct report *report, struct error *err)
{
    struct failover_due due = {.arena = report->arena, .member = report->condition->member, .gone = true};
    int status = failover_read_due(sql, &due, err);
    for (size_t i = 0; i < due.count && status == STATUS_OK; i++) {
        AUTO(arena_clear) struct arena scratch;
        arena_init(&scratch);
        status = add_instance(sql, report, due.ids[i], &scratch, err);
    }
    return status;
}

static Advice *advise_last_resort(const struct report *report)
{
    struct arena *arena = report->arena;
    Advice *text = NULL;
    if (report->promotions != NULL) {
        text = advise(arena, "To continue from the replicas now, run %p.", report->promotions);
    }
    if (report->stuck_on != NULL) {
        text = advise(arena,
                      "%p Processes that wait for a disk cannot be killed. To let such an instance continue from its "
                      "replica, cut the power of %s, which stops all its instances.",
                      text, report->stuck_on);
    }
    return text != NULL ? last_resort(arena, "%p The writes since the last replica update stay on that disk.", text)
                        : NULL;
}

int data_loss_advise(struct sql *sql, struct condition *condition, struct arena *arena, struct error *err)
{
    struct report report = {.condition = condition, .arena = arena};
    online_members(&report.online, arena);
    const int status = add_instances(sql, &report, err);
    if (status != STATUS_OK || report.count == 0) {
        return status;
    }
    if (report.count > NAMED_MAX) {
        report.replicas = advise(arena, "%p Further instances with replicas: %zu; %p has all.", report.replicas,
                                 report.count - NAMED_MAX, ACTION(arena, REPLICA_LIST));
    }
    /* A short report has only the first step, so that step names the replicas. */
    condition->advice = advise(arena,
                               "If you can, attach and mount the disk, or remove the cause that \"dmesg\" or the "
                               "description gives, because the pool has the newest data. %p %p",
                               report.replicas, advise_last_resort(&report));
    return STATUS_OK;
}
