/* The leader's checks of the members, and of the instances that are down with them. */
#include "health.h"

#include "covey/version.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/levels.h"
#include "server/core/operations/operations.h"
#include "server/core/warnings/warnings.h"
#include "server/ha/evacuation/rules.h"
#include "server/ha/replicas/suspension.h"
#include "server/model/advice.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/run/power.h"

#define RESTORED_AUTOMATICALLY PLAIN_ADVICE("No action is needed: covey restores the member automatically.")

/* A member that is offline or evacuated. */
struct absent {
    uint64_t id;
    const char *name;
    bool online, evacuated, failed_over;
    bool shut_down;              /* it has reported that its instances have stopped */
    bool restored_automatically; /* at its boot, or after cluster.healing_restore_delay */
};

static const char *describe_stranded(const struct absent *member, struct arena *arena)
{
    if (!member->online && !member->evacuated && !member->shut_down) {
        return arena_printf(arena,
                            "Its state is unknown: its member %s is offline, and it has not failed over. It may still "
                            "run if only the daemon is down.",
                            member->name);
    }
    if (!member->online) {
        return arena_printf(
            arena, "The instance should run, but is down: its member %s is offline, and it has not failed over.",
            member->name);
    }
    return arena_printf(
        arena,
        member->failed_over
            ? "The instance should run, but is down: its member %s has not been restored since its failure."
            : "The instance should run, but the evacuation of %s has left it stopped.",
        member->name);
}

static Advice *advise_stranded(const struct absent *member, struct arena *arena)
{
    if (member->restored_automatically) {
        return member->online ? RESTORED_AUTOMATICALLY
                              : advise(arena, "Bring %s back; covey then restores it automatically.", member->name);
    }
    if (member->online) {
        return NULL;
    }
    return member->evacuated ? advise(arena, "Bring %s back, and run %p.", member->name,
                                      ACTION(arena, CLUSTER_RESTORE, .member = member->name))
                             : advise(arena, "Bring %s back. %p says whether it can fail over.", member->name,
                                      ACTION(arena, CLUSTER_WHAT_IF, .member = member->name));
}

static int check_stranded(struct sql *sql, struct findings *findings, const struct absent *member, struct error *err)
{
    struct arena *arena = findings->arena;
    const char *cause = describe_stranded(member, arena);
    Advice *advice = advise_stranded(member, arena);
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.name, i.name, i.id FROM instances i JOIN projects p ON p.id = i.project_id"
                                   " WHERE i.node_id = ?1",
                                   "i", (int64_t)member->id);
    while (sql_next(s)) {
        const char *project = arena_strdup(arena, sql_text(s, 0)), *name = arena_strdup(arena, sql_text(s, 1));
        struct power power;
        if (power_read(sql, sql_int(s, 2), arena, &power, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        if (power_should_run(power.state) &&
            !(member->online && code_alive(instance_status(the_daemon, member->id, project, name, NULL)))) {
            findings_add(findings, (struct condition){.kind = WARNING_INSTANCE_STRANDED,
                                                      .object = CONDITION_INSTANCE,
                                                      .project = project,
                                                      .name = name,
                                                      .member = member->id,
                                                      .cause = cause,
                                                      .advice = advice});
        }
    }
    return sql_done(s, err);
}

static int check_absent(struct sql *sql, struct findings *findings, struct absent *member, struct error *err)
{
    int64_t operations = 0;
    bool restored_at_boot = false;
    struct planned_shutdown shutdown;
    if (member_has_shutdown_mark(sql, member->id, &restored_at_boot, err) != STATUS_OK ||
        planned_shutdown_load(sql, member->id, &shutdown, err) != STATUS_OK ||
        member_has_failed_over(sql, member->id, &member->failed_over, err) != STATUS_OK ||
        sql_get_int(sql, &operations, err,
                    "SELECT count(*) FROM operations WHERE node_id = ?1 AND type IN (?2, ?3) AND status = ?4", "iiii",
                    (int64_t)member->id, (int64_t)KIND_EVACUATE, (int64_t)KIND_RESTORE,
                    (int64_t)OP_RUNNING) != STATUS_OK) {
        return (int)err->code;
    }
    member->shut_down = shutdown.stopped_ns != 0;
    member->restored_automatically = (restored_at_boot && !member->online) ||
                                     (member->failed_over && config_int("cluster.healing_restore_delay") > 0);
    findings->unsettled = true;
    if (member->online && operations > 0) {
        return STATUS_OK; /* its instances are on their way */
    }
    if (member->online) {
        findings_add(findings, (struct condition){
                                   .kind = WARNING_AWAITS_RESTORE,
                                   .object = CONDITION_MEMBER,
                                   .name = member->name,
                                   .member = member->id,
                                   .advice = member->restored_automatically ? RESTORED_AUTOMATICALLY : NULL,
                                   .cause = arena_printf(
                                       findings->arena,
                                       member->failed_over
                                           ? "%s is back after a failure, and starts no instances until it is restored."
                                           : "%s is evacuated, and starts no instances until it is restored.",
                                       member->name)});
    }
    return check_stranded(sql, findings, member, err);
}

/* A member that is in service after a shutdown, but whose restore has failed. */
static int check_returned(struct sql *sql, struct findings *findings, struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT n.id, n.name, EXISTS (SELECT 1 FROM operations o WHERE o.node_id = n.id"
                  " AND o.type IN (?2, ?3) AND o.status = ?4) FROM nodes n JOIN nodes_config c"
                  " ON c.node_id = n.id AND c.key = '" SHUTDOWN_MARK "' WHERE n.state = ?1 AND n.online",
                  "iiii", (int64_t)MEMBER_CREATED, (int64_t)KIND_EVACUATE, (int64_t)KIND_RESTORE, (int64_t)OP_RUNNING);
    while (sql_next(s)) {
        const char *name = arena_strdup(findings->arena, sql_text(s, 1));
        const char *cause =
            arena_printf(findings->arena, "%s is back after a shutdown, but not all of its instances are.", name);
        findings->unsettled = true;
        if (sql_int(s, 2) == 0) {
            findings_add(findings, (struct condition){.kind = WARNING_AWAITS_RESTORE,
                                                      .object = CONDITION_MEMBER,
                                                      .name = name,
                                                      .member = (uint64_t)sql_int(s, 0),
                                                      .cause = cause});
        }
    }
    return sql_done(s, err);
}

int check_members(struct sql *sql, struct findings *findings, struct error *err)
{
    if (check_returned(sql, findings, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s =
        sql_query(sql, "SELECT id, name, online, state FROM nodes WHERE state = ?1 OR (state = ?2 AND NOT online)",
                  "ii", (int64_t)MEMBER_EVACUATED, (int64_t)MEMBER_CREATED);
    while (sql_next(s)) {
        struct absent member = {.id = (uint64_t)sql_int(s, 0),
                                .name = arena_strdup(findings->arena, sql_text(s, 1)),
                                .online = sql_int(s, 2) != 0,
                                .evacuated = sql_int(s, 3) == MEMBER_EVACUATED};
        if (check_absent(sql, findings, &member, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

bool check_quorum(size_t voters, size_t answering, struct condition *out, struct arena *arena)
{
    *out = (struct condition){.kind = WARNING_QUORUM};
    if (2 * answering <= voters) {
        out->cause = arena_printf(arena, "There is no quorum: %zu of %zu voters answer.", answering, voters);
        out->advice = advise(
            arena,
            "Bring the other voters back: check their power and their network, and run \"systemctl status covey\" "
            "there. %p",
            last_resort(arena, "If they are lost for good, run %p. That gives up the changes which only they have.",
                        ACTION(arena, ADMIN_RESCUE)));
    } else if (voters == 1) {
        out->cause = "The quorum has no reserve: the loss of the only voter would stop the cluster.";
    } else if (2 * (answering - 1) <= voters) {
        out->cause = arena_printf(
            arena,
            "The quorum has no reserve: %zu of %zu voters answer, and the loss of one more would stop the cluster.",
            answering, voters);
    }
    return out->cause != NULL;
}

void check_voters(struct findings *findings)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(the_daemon));
    size_t members = 0, voters = 0, answering = 0;
    struct condition quorum;
    for (size_t i = 0; self != NULL && i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state == MEMBER_PENDING) {
            continue;
        }
        members++;
        voters += member->raft_role == ROLE_VOTER;
        answering += member->raft_role == ROLE_VOTER && member->online;
    }
    view_unref(view);
    /* A single server promises no reserve. */
    if (members > 1 && check_quorum(voters, answering, &quorum, findings->arena)) {
        findings_add(findings, quorum);
    }
}
