/* See suspension.h. */
#include "suspension.h"

#include "replicas.h"
#include "server/cluster/failover_suspension.h"

typedef Covey__Internal__V1__RenewLeaseRequest RenewLeaseRequest;

int planned_shutdown_load(struct sql *sql, uint64_t member, struct planned_shutdown *out, struct error *err)
{
    *out = (struct planned_shutdown){0};
    struct sql_stmt *s =
        sql_query(sql, "SELECT run, stopped_date FROM nodes_shutdowns WHERE node_id = ?1", "i", (int64_t)member);
    if (sql_next(s)) {
        *out = (struct planned_shutdown){.planned = true, .stopped_ns = sql_int(s, 1)};
        snprintf(out->run, sizeof out->run, "%.36s", sql_text(s, 0));
    }
    return sql_done(s, err);
}

struct census {
    size_t members;
    size_t staying; /* those that answer and have announced no shutdown */
};

static int take_census(struct sql *sql, const struct online_members *online, struct census *out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT n.id, coalesce(s.run, '') = '' FROM nodes n"
                                   " LEFT JOIN nodes_shutdowns s ON s.node_id = n.id WHERE n.state <> ?1",
                                   "i", (int64_t)MEMBER_PENDING);
    for (*out = (struct census){0}; sql_next(s); out->members++) {
        const uint64_t id = (uint64_t)sql_int(s, 0);
        out->staying += sql_int(s, 1) != 0 && members_contain(online->ids, online->count, id) &&
                        !members_contain(online->lost, online->lost_count, id);
    }
    return sql_done(s, err);
}

int planned_shutdown_changes(struct sql *sql, const RenewLeaseRequest *request, const struct online_members *online,
                             bool *changes, struct error *err)
{
    struct planned_shutdown stored;
    if (planned_shutdown_load(sql, request->member, &stored, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool announced = !str_empty(stored.run);
    if (announced && str_eq(stored.run, request->run)) { /* a delayed request cannot take a stage back */
        *changes = request->stage == SHUTDOWN_STOPPED && stored.stopped_ns == 0;
    } else if (request->stage != SHUTDOWN_NONE) {
        *changes = true;
    } else if (stored.planned && !announced) {
        struct census census;
        const int status = take_census(sql, online, &census, err);
        *changes = 2 * census.staying > census.members;
        return status;
    } else {
        *changes = announced;
    }
    return STATUS_OK;
}

/* When the majority leaves, the others can no longer announce a shutdown of their own. It is presumed until they renew
 * their leases in a majority again. */
static int presume_others(struct sql *sql, const struct online_members *online, struct error *err)
{
    struct census census;
    int status = take_census(sql, online, &census, err);
    for (size_t i = 0; i < online->count && status == STATUS_OK && 2 * census.staying <= census.members; i++) {
        status = sql_exec(sql, err,
                          "INSERT INTO nodes_shutdowns (node_id, run, stopped_date) SELECT id, '', 0 FROM nodes"
                          " WHERE id = ?1 ON CONFLICT DO NOTHING",
                          "i", (int64_t)online->ids[i]);
    }
    return status;
}

#define OF_MEMBER " instance_id IN (SELECT id FROM instances WHERE node_id = ?1)"

int planned_shutdown_record(struct sql *sql, const RenewLeaseRequest *request, const struct online_members *online,
                            struct error *err)
{
    const int64_t member = (int64_t)request->member;
    bool changes = false;
    const int status = planned_shutdown_changes(sql, request, online, &changes, err);
    if (status != STATUS_OK || !changes) {
        return status;
    }
    if (request->stage == SHUTDOWN_NONE) { /* replicas that have missed the last changes get them now */
        if (sql_exec(sql, err,
                     "UPDATE instances_replicas SET state = ?2 WHERE state < ?2 AND snapshot_id = 0 AND" OF_MEMBER
                     " AND EXISTS (SELECT 1 FROM nodes_shutdowns s WHERE s.node_id = ?1"
                     " AND (s.stopped_date = 0 OR s.stopped_date >= taken_date))",
                     "ii", member, (int64_t)REPLICA_OUTDATED) != STATUS_OK) {
            return (int)err->code;
        }
        return sql_exec(sql, err, "DELETE FROM nodes_shutdowns WHERE node_id = ?1", "i", member);
    }
    /* Even if the clock was set back, no replica that exists or is under way is dated after the stop. */
    if (sql_exec(sql, err,
                 "INSERT INTO nodes_shutdowns (node_id, run, stopped_date) SELECT ?1, ?2,"
                 " ?3 * max(?4, coalesce(max(taken_date), 0) + 1) FROM instances_replicas WHERE" OF_MEMBER
                 " ON CONFLICT (node_id) DO UPDATE SET run = excluded.run, stopped_date = excluded.stopped_date",
                 "isii", member, request->run, (int64_t)(request->stage == SHUTDOWN_STOPPED),
                 time_unix_ns()) != STATUS_OK) {
        return (int)err->code;
    }
    return presume_others(sql, online, err);
}

struct last_changes {
    const Covey__Internal__V1__ReplicatedInstance *request;
    struct arena *arena;
    struct online_members online;
};

static int check_last_changes(struct sql *sql, void *ud, struct error *err)
{
    const struct last_changes *in = ud;
    struct instance *instance = NULL;
    struct planned_shutdown shutdown;
    struct census census;
    if (instance_load(sql, in->request->project, in->request->name, in->arena, &instance, err) != STATUS_OK ||
        planned_shutdown_load(sql, instance->member, &shutdown, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (replicas_wanted(instance) == 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "The instance needs no replicas");
    }
    if (!str_empty(instance->power.error)) { /* its files may be damaged */
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance has failed: %s", instance->power.error);
    }
    if (!shutdown.planned) {
        return STATUS_OK; /* during an upgrade */
    }
    bool others_wait = false; /* as they do in a shutdown of the whole cluster */
    if (member_is_suspended(sql, instance->member, &others_wait, err) != STATUS_OK ||
        take_census(sql, &in->online, &census, err) != STATUS_OK) {
        return (int)err->code;
    }
    return others_wait || census.staying > 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "All members are shutting down");
}

int send_last_changes(struct rpc_call *call, const Covey__Internal__V1__ReplicatedInstance *request,
                      Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct last_changes in = {.request = request, .arena = rpc_arena(call)};
    Covey__V1__InstanceReplicasRequest update = COVEY__V1__INSTANCE_REPLICAS_REQUEST__INIT;
    update.project = request->project;
    update.instance = request->name;
    online_members(&in.online, in.arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, check_last_changes, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return update_instance_replicas(call, &update, response, err, ud);
}
