/* Predicts the fate of each instance, with the rules and in the order of a failover (server/ha/replicas): member by
 * member, first the instances in shared pools and then those with replicas. */
#include "forecast.h"

#include "server/cluster/failover_mark.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/members.h"
#include "server/ha/evacuation/rules.h"
#include "server/ha/evacuation/start_order.h"
#include "server/ha/replicas/newer_copies.h"
#include "server/ha/replicas/replicas.h"
#include "server/ha/replicas/salvage.h"
#include "server/model/backups/copy_age.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/ceph/ceph.h"
#include "server/services/placement/scriptlet.h"
#include "server/services/pools/remote.h"

#include <stdlib.h>
#include <string.h>

struct subject { /* an instance that may be affected */
    const struct instance *instance;
    struct forecast_member *member;
    bool shared;         /* its root disk is in a pool that all members see */
    bool stalled;        /* that pool is on a Ceph that would stop serving */
    bool in_maintenance; /* its member */
    bool suspended;      /* likewise */
    int64_t lease_ms;    /* the longest lease that its member may hold; 0 = unlimited, -1 = none yet */
    bool leased;         /* it runs only under a limited lease */
    struct replica *replicas;
    size_t replica_count;
    struct replica_shortage shortage; /* if it wants replicas and has none */
    Covey__V1__InstanceForecast *result;
};

static struct forecast_member *find_member(const struct forecast *forecast, uint64_t id)
{
    for (size_t i = 0; i < forecast->member_count; i++) {
        if (forecast->members[i].id == id) {
            return &forecast->members[i];
        }
    }
    return NULL;
}

static bool has_replica_elsewhere(const struct subject *subject)
{
    for (size_t i = 0; i < subject->replica_count; i++) {
        if (subject->replicas[i].snapshot == 0 && subject->replicas[i].member != subject->instance->member) {
            return true;
        }
    }
    return false;
}

/* Returns why no failover would be attempted, or NULL. */
static const char *find_obstacle(const struct forecast *forecast, const struct subject *subject)
{
    const struct instance *instance = subject->instance;
    if (!subject->shared && !has_replica_elsewhere(subject)) {
        if (subject->shortage.reason != NULL) {
            return arena_printf(forecast->arena, "It has no replica. %s", subject->shortage.reason);
        }
        return replicas_wanted(instance) > 0 ? "It has no replica on another member yet."
                                             : "It is on local storage, and replica.members is not set.";
    }
    if (!forecast->answer->quorum) {
        return "The cluster would have no quorum, so nothing could fail over.";
    }
    if (subject->stalled) {
        return "Ceph would stop serving its disk.";
    }
    if (!forecast->has_threshold) {
        return "Automatic failover is off, because cluster.healing_threshold is not set.";
    }
    if (!forecast->majority) {
        return "Automatic failover needs more than half of all members to be online.";
    }
    if (subject->suspended) {
        return arena_printf(forecast->arena,
                            "Failover is suspended, because its member has not returned since the shutdown of the "
                            "cluster. To stop waiting, run \"covey cluster resume-failover %s\".",
                            instance->member_name);
    }
    if (instance->phase != PHASE_CREATED) {
        return "It is being created or deleted.";
    }
    if (subject->in_maintenance &&
        str_eq(settings_get(&instance->own.config, EVACUATION_ORIGIN), instance->member_name)) {
        return "An evacuation has left it on this member, where it stays until the member is restored.";
    }
    if (subject->lease_ms == 0) {
        return "Its member does not hold a limited lease yet, so the cluster could not be sure that it has stopped.";
    }
    return NULL;
}

/* Adds the memory of the machines whose failovers were predicted before this one. */
static void assume_machines(const struct forecast *forecast, struct placement_query *query)
{
    for (size_t i = 0; i < query->count; i++) {
        const struct forecast_member *member = find_member(forecast, query->members[i].id);
        query->members[i].machines.running_bytes += member != NULL ? member->arriving_bytes : 0;
        query->members[i].machines.assigned_bytes += member != NULL ? member->arriving_bytes : 0;
    }
}

static void set_target(struct forecast *forecast, const struct subject *subject, const struct placement_query *query,
                       uint64_t id)
{
    const struct placement_machines *machines = &placement_member_of(query, id)->machines;
    struct forecast_member *target = find_member(forecast, id);
    covey_assert(target != NULL); /* placement chooses among the survivors */
    placement_assume_move(&forecast->moves, (struct assumed_move){subject->instance->id, subject->instance->member, id},
                          forecast->arena);
    target->arriving_bytes += machines->runs_now ? machines->wanted_bytes : 0;
    subject->result->fails_over = true;
    subject->result->target = (char *)target->name;
}

/* A failover tries a member about which too little is known, but a forecast must not promise that it succeeds. */
static const char *describe_doubt(const struct forecast *forecast, const struct placement_query *query)
{
    const struct placement_member *chosen = placement_member_of(query, query->member);
    return chosen->fit.answer == FIT_UNKNOWN ? arena_printf(forecast->arena, " The start may fail (%s: %s).",
                                                            chosen->name, fit_explain(&chosen->fit, forecast->arena))
                                             : "";
}

static const char *describe_refusal(const struct forecast *forecast, const struct placement_query *query)
{
    for (size_t i = 0; i < query->count; i++) {
        if (query->members[i].verdict == VERDICT_UNFIT) {
            return arena_printf(forecast->arena, "No surviving member may run it (%s).",
                                placement_list_refusals(query, forecast->arena));
        }
    }
    return "No surviving member may run it.";
}

static const char *predict_shared(struct forecast *forecast, const struct subject *subject,
                                  struct placement_query *query, const char *remote_pools)
{
    const char *tie = failover_find_tie(subject->instance, remote_pools, forecast->arena);
    if (tie != NULL) {
        return arena_printf(forecast->arena, "It stays on this member, because %s.", tie);
    }
    placement_decide(query);
    if (query->member == 0) {
        return describe_refusal(forecast, query);
    }
    set_target(forecast, subject, query, query->member);
    if (scriptlet_configured()) {
        return "It is on shared storage, so it would move without losing data, but the placement scriptlet, which this "
               "forecast does not run, may choose another member or refuse the move.";
    }
    return arena_printf(forecast->arena, "It is on shared storage, so it would move without losing data.%s",
                        describe_doubt(forecast, query));
}

/* Members fail over side by side, so their order decides which of two equally good members has fewer instances. */
static const char *describe_alternatives(const struct forecast *forecast, const struct replica_assessment *replicas,
                                         const struct replica_status *chosen)
{
    const char *names = NULL;
    size_t lost = 0;
    for (size_t i = 0; i < forecast->member_count; i++) {
        lost += forecast->members[i].named;
    }
    for (size_t i = 0; i < replicas->count && lost > 1; i++) {
        const struct replica_status *one = &replicas->items[i];
        if (one != chosen && one->problem == NULL && replicas_are_equal(one->replica, chosen->replica)) {
            names = names == NULL ? one->replica->location
                                  : arena_printf(forecast->arena, "%s or %s", names, one->replica->location);
        }
    }
    if (names == NULL) {
        return "";
    }
    return arena_printf(forecast->arena, " Depending on which member fails over first, it may go to %s instead.",
                        names);
}

/* Adds a complete replica that only an administrator can use, such as one with a volume that is shared by now. */
static int mention_salvage(struct sql *sql, const struct forecast *forecast, const struct subject *subject,
                           struct error *err)
{
    AUTO(arena_clear) struct arena scratch;
    arena_init(&scratch);
    const struct replica_wish wish = {
        .instance = subject->instance, .online = &forecast->survivors, .level_max = SALVAGE_COMPLETE};
    struct replica_choice choice;
    if (subject->result->fails_over || subject->shared || !has_replica_elsewhere(subject)) {
        return STATUS_OK;
    }
    if (replica_choice_make(sql, &wish, &scratch, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Another obstacle must not hide what the doctor reports, because its removal would not suffice. */
    if ((choice.chosen == NULL || choice.level != SALVAGE_NONE) && find_obstacle(forecast, subject) != NULL) {
        struct replica_assessment replicas = {0};
        if (replicas_assess(sql, subject->instance, &forecast->survivors, NULL, &scratch, &replicas, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (forecast->answer->quorum && replicas.usable == 0 && replicas.problems != NULL) {
            subject->result->reason = arena_printf(forecast->arena, "%s Besides, no replica is usable (%s).",
                                                   subject->result->reason, replicas.problems);
        }
    }
    if (choice.chosen != NULL && choice.level == SALVAGE_COMPLETE &&
        placement_member_of(&choice.assessment.place, choice.chosen->replica->member)->fit.answer != FIT_NO) {
        subject->result->reason =
            arena_printf(forecast->arena, "%s You could promote its replica on %s, which has all its volumes.",
                         subject->result->reason, choice.chosen->replica->location);
        for (size_t i = 0; i < choice.flaws.count; i++) {
            subject->result->reason =
                arena_printf(forecast->arena, "%s %s.", subject->result->reason, choice.flaws.items[i]);
        }
    }
    return STATUS_OK;
}

static const char *predict_replicated(struct forecast *forecast, const struct subject *subject,
                                      struct replica_assessment *replicas)
{
    if (replicas->suspended) {
        return replicas->suspension;
    }
    const struct replica_status *chosen = replica_choose(replicas, 0);
    if (chosen == NULL) {
        return arena_printf(forecast->arena, "No surviving member that has a replica may run it (%s).",
                            replicas->usable == 0 ? replicas->problems : "earlier failovers would take the memory");
    }
    set_target(forecast, subject, &replicas->place, chosen->replica->member);
    const char *remarks = arena_printf(forecast->arena, "%s%s%s", describe_alternatives(forecast, replicas, chosen),
                                       describe_doubt(forecast, &replicas->place), replicas->left_behind);
    if (chosen->lossless) {
        return arena_printf(forecast->arena, "It would continue from its replica on %s, which has its last changes.%s",
                            subject->result->target, remarks);
    }
    const int64_t taken_ns = replica_date_ns(chosen->replica), now_ns = time_unix_ns();
    subject->result->data_loss_seconds = copy_age_s(taken_ns, subject->instance->created_ns, now_ns);
    if (copy_is_future(taken_ns, now_ns)) {
        return arena_printf(forecast->arena,
                            "It would continue from its replica on %s, whose age is unknown because it is dated in the "
                            "future.%s",
                            subject->result->target, remarks);
    }
    return arena_printf(forecast->arena, "It would continue from its replica on %s and lose the changes since then.%s",
                        subject->result->target, remarks);
}

static int mention_newer_copies(struct sql *sql, const struct forecast *forecast, const struct subject *subject,
                                const struct replica_assessment *replicas, const char **reason, struct error *err)
{
    if (subject->shared || !subject->result->fails_over) {
        return STATUS_OK;
    }
    const struct replica_status *chosen = replica_status_on(replicas, replicas->place.member);
    if (newer_copies_add_replicas(sql, subject->instance, chosen->replica, &forecast->survivors, forecast->arena,
                                  reason, err) != STATUS_OK) {
        return (int)err->code;
    }
    return newer_copies_add_backup(sql, subject->instance, chosen, forecast->arena, reason, err);
}

static int predict_failover(struct sql *sql, struct forecast *forecast, const struct subject *subject,
                            const char *remote_pools, struct error *err)
{
    const char *reason = find_obstacle(forecast, subject);
    if (reason == NULL) {
        struct replica_assessment replicas = {0};
        struct arena scratch; /* the facts about all members, for one instance */
        arena_init(&scratch);
        const int status =
            subject->shared ? failover_query_load(sql, subject->instance, &(struct followers){0}, &forecast->survivors,
                                                  &forecast->moves, &replicas.place, &scratch, err)
                            : replicas_assess(sql, subject->instance, &forecast->survivors, &forecast->moves, &scratch,
                                              &replicas, err);
        if (status == STATUS_OK) {
            assume_machines(forecast, &replicas.place);
            reason = subject->shared ? predict_shared(forecast, subject, &replicas.place, remote_pools)
                                     : predict_replicated(forecast, subject, &replicas);
            if (mention_newer_copies(sql, forecast, subject, &replicas, &reason, err) != STATUS_OK) {
                reason = NULL;
            }
        }
        arena_clear(&scratch);
    }
    subject->result->reason = (char *)reason;
    return reason != NULL ? STATUS_OK : (int)err->code;
}

static bool is_running(const struct instance *instance)
{
    const int64_t status = instance_status(the_daemon, instance->member, instance->project, instance->name, NULL);
    return status == CODE_RUNNING || status == CODE_FROZEN;
}

static int find_stall(struct sql *sql, const struct forecast *forecast, struct subject *subject, struct error *err)
{
    return subject->shared && !str_empty(forecast->answer->ceph_outage)
               ? ceph_holds_pool(sql, subject->instance->pool_id, &subject->stalled, err)
               : STATUS_OK;
}

static int load_subject(struct sql *sql, struct subject *subject, struct arena *arena, struct error *err)
{
    const struct instance *instance = subject->instance;
    int64_t shared = 0;
    subject->lease_ms = -1;
    if (sql_get_int(sql, &shared, err, "SELECT count(*) FROM storage_pools o WHERE o.id = ?1 AND o." POOL_REMOTE, "i",
                    instance->pool_id) != STATUS_OK) {
        return (int)err->code;
    }
    subject->shared = shared > 0;
    if (sql_get_int(sql, &subject->lease_ms, err,
                    "SELECT coalesce((SELECT longest_ms FROM nodes_leases WHERE node_id = ?1), -1)", "i",
                    (int64_t)instance->member) != STATUS_OK) {
        return (int)err->code;
    }
    if (subject->lease_ms > 0 && lease_covers(sql, instance, &subject->leased, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (subject->lease_ms < 0 && !subject->shared && replicas_wanted(instance) > 0 &&
        lease_read_longest(sql, instance->member, &subject->lease_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    return replicas_load(sql, &(struct replica_filter){.instance = instance->id}, arena, &subject->replicas,
                         &subject->replica_count, err);
}

static Covey__V1__InstanceForecast *add_result(const struct forecast *forecast, const struct instance *instance)
{
    Covey__V1__FailureForecast *answer = forecast->answer;
    Covey__V1__InstanceForecast *result = arena_alloc(forecast->arena, sizeof *result);
    covey__v1__instance_forecast__init(result);
    result->name = (char *)instance->name;
    result->project = (char *)instance->project;
    result->location = (char *)instance->member_name;
    answer->instances = arena_grow(forecast->arena, answer->instances, answer->n_instances, sizeof(void *));
    answer->instances[answer->n_instances++] = result;
    return result;
}

static int by_project_and_name(const void *a, const void *b)
{
    const struct instance *x = a, *y = b;
    const int order = strcmp(x->project, y->project);
    return order != 0 ? order : strcmp(x->name, y->name);
}

static int by_failover_order(const void *a, const void *b)
{
    const struct subject *x = a, *y = b;
    if (x->member->id != y->member->id) {
        return x->member->id < y->member->id ? -1 : 1;
    }
    const int64_t first = start_order_priority(x->instance), second = start_order_priority(y->instance);
    if (first != second) {
        return first > second ? -1 : 1;
    }
    return x->shared != y->shared ? y->shared - x->shared : by_project_and_name(x->instance, y->instance);
}

int forecast_instances(struct sql *sql, struct forecast *forecast, struct error *err)
{
    struct arena *arena = forecast->arena;
    struct instance *instances = NULL;
    const char *remote_pools = NULL;
    size_t count = 0, lost_count = 0;
    *err = (struct error)ERROR_INIT;
    if (instances_load(sql, &forecast->among, true, arena, &instances, &count, err) != STATUS_OK ||
        pools_remote(sql, arena, &remote_pools, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0) {
        return STATUS_OK;
    }
    qsort(instances, count, sizeof *instances, by_project_and_name);
    struct online_members online;
    online_members(&online, arena);
    struct subject *lost = arena_alloc(arena, count * sizeof *lost);
    for (size_t i = 0; i < count; i++) {
        struct subject subject = {.instance = &instances[i], .member = find_member(forecast, instances[i].member)};
        const bool survivors_run = forecast->answer->quorum && str_empty(forecast->answer->ceph_outage);
        if (subject.member == NULL || (!subject.member->named && (subject.member->down || survivors_run))) {
            continue;
        }
        if (load_subject(sql, &subject, arena, err) != STATUS_OK ||
            find_stall(sql, forecast, &subject, err) != STATUS_OK ||
            member_is_suspended(sql, instances[i].member, &subject.suspended, err) != STATUS_OK ||
            member_in_maintenance(sql, instances[i].member, &subject.in_maintenance, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (subject.member->named && !subject.shared && replicas_wanted(subject.instance) > 0 &&
            !has_replica_elsewhere(&subject) &&
            replicas_shortage(sql, subject.instance, &online, &subject.shortage, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (subject.member->named) {
            subject.result = add_result(forecast, subject.instance);
            lost[lost_count++] = subject;
        } else if (!forecast->answer->quorum && subject.leased && is_running(subject.instance)) {
            add_result(forecast, subject.instance)->reason =
                (char *)"Its member survives, but would stop it because leases cannot be renewed without a quorum.";
        } else if (subject.stalled && is_running(subject.instance)) {
            add_result(forecast, subject.instance)->reason =
                (char *)"Its member survives, but Ceph would stop serving its disk.";
        }
    }
    qsort(lost, lost_count, sizeof *lost, by_failover_order);
    for (size_t i = 0; i < lost_count; i++) {
        if (predict_failover(sql, forecast, &lost[i], remote_pools, err) != STATUS_OK ||
            mention_salvage(sql, forecast, &lost[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
