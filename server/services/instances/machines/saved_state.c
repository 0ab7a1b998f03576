/* See saved_state.h. */
#include "saved_state.h"

#include "mobility.h"
#include "server/agent/runtimes.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/core/base/quota.h"
#include "server/model/instances/key_rules.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_support.h"

int saved_state_check(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, bool snapshot,
                      struct arena *arena, struct error *err)
{
    const char *obstacle = runtimes_find_obstacle(spec, snapshot ? MOBILITY_SNAPSHOT : MOBILITY_SAVE, arena);
    if (obstacle == NULL && !snapshot && instance->ephemeral) {
        obstacle = "it is ephemeral";
    }
    if (obstacle == NULL) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "Unable to %s of instance \"%s\": %s%s",
                     snapshot ? "create a stateful snapshot" : "save the state", instance->name, obstacle,
                     runtimes_can_save(instance->type) ? "" : ", and only virtual machines can save their state");
}

int64_t saved_state_host_memory(uint64_t member)
{
    struct machine_support host;
    attach_machine_support(member, &host);
    return host.memory_bytes;
}

int64_t saved_state_bytes(const struct instance *instance, int64_t host_memory)
{
    const char *limit = settings_get(&instance->expanded.config, "limits.memory");
    int64_t bytes = 0;
    return !str_empty(limit) && memory_limit_parse(limit, host_memory, &bytes) == 0 ? bytes
                                                                                    : MACHINE_DEFAULT_MEMORY_BYTES;
}

int saved_state_reserve(struct sql *sql, const struct instance *instance, int64_t snapshot, int64_t bytes,
                        struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM saved_states WHERE instance_id = ?1 AND coalesce(snapshot_id, 0) = ?2", "ii",
                 instance->id, snapshot) != STATUS_OK ||
        quota_admit_state(sql, instance->project_id, instance->pool_id, bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO saved_states (instance_id, snapshot_id, bytes) VALUES (?1, nullif(?2, 0), ?3)", "iii",
                    instance->id, snapshot, bytes);
}

int saved_state_record(struct sql *sql, const struct instance *instance, int64_t bytes, struct error *err)
{
    if (sql_exec(sql, err,
                 "INSERT INTO saved_states (instance_id, bytes) SELECT ?1, ?2 WHERE NOT EXISTS"
                 " (SELECT 1 FROM saved_states WHERE instance_id = ?1 AND snapshot_id IS NULL)",
                 "ii", instance->id, bytes) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET stateful = 1 WHERE id = ?1 AND NOT stateful", "i", instance->id);
}

int saved_state_check_quota(struct sql *sql, const struct instance *instance, struct error *err)
{
    int64_t count = 0;
    if (runtimes_can_save(instance->type) &&
        sql_get_int(sql, &count, err, "SELECT count(*) FROM saved_states WHERE instance_id = ?1", "i", instance->id) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? quota_admit_state(sql, instance->project_id, instance->pool_id, 0, err) : STATUS_OK;
}

int saved_state_forget(struct sql *sql, const struct instance *instance, struct error *err)
{
    if (!runtimes_can_save(instance->type)) {
        return STATUS_OK;
    }
    if (sql_exec(sql, err, "DELETE FROM saved_states WHERE instance_id = ?1 AND snapshot_id IS NULL", "i",
                 instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET stateful = 0 WHERE id = ?1 AND stateful", "i", instance->id);
}

int saved_state_pass_snapshot(struct sql *sql, const struct instance *instance, int64_t from, int64_t to,
                              struct error *err)
{
    if (!runtimes_can_save(instance->type)) {
        return STATUS_OK;
    }
    return sql_exec(sql, err,
                    "INSERT INTO saved_states (instance_id, snapshot_id, bytes)"
                    " SELECT instance_id, ?2, bytes FROM saved_states WHERE snapshot_id = ?1",
                    "ii", from, to);
}

int saved_state_fail_over(struct sql *sql, const struct instance *instance, struct error *err)
{
    if (!runtimes_can_save(instance->type)) {
        return STATUS_OK;
    }
    if (sql_exec(sql, err,
                 "UPDATE saved_states SET instance_id = (SELECT s.instance_id FROM instances_snapshots s"
                 " WHERE s.id = snapshot_id) WHERE instance_id = ?1 AND snapshot_id IS NOT NULL",
                 "i", instance->id) != STATUS_OK ||
        config_put(sql, instance->id, MACHINE_GENERATION_KEY, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET stateful = 0 WHERE id = ?1 AND stateful", "i", instance->id);
}

int saved_state_check_identity(struct sql *sql, const struct instance *instance,
                               const Covey__V1__InstanceSnapshot *snapshot, struct error *err)
{
    const char *uuid = "";
    int64_t count = 0;
    for (size_t i = 0; i < snapshot->n_config; i++) {
        uuid = str_eq(snapshot->config[i]->key, "volatile.uuid") ? snapshot->config[i]->value : uuid;
    }
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM instances i JOIN instances_config c ON c.instance_id = i.id"
                    " WHERE i.id <> ?1 AND i.power NOT IN ('off', 'stopped')"
                    " AND c.key = 'volatile.uuid' AND c.value = ?2",
                    "is", instance->id, uuid) != STATUS_OK) {
        return (int)err->code;
    }
    return count == 0 ? STATUS_OK
                      : error_set(err, STATUS_FAILED_PRECONDITION,
                                  "The guest in this snapshot has the addresses of the instance that took over in a "
                                  "failover: stop that instance first");
}

struct stop {
    const struct instance *instance;
    int64_t bytes;
};

static int write_reserved(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct stop *stop = ud;
    return saved_state_reserve(sql, stop->instance, 0, stop->bytes, err);
}

static int write_saved(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct stop *stop = ud;
    return saved_state_record(sql, stop->instance, stop->bytes, err);
}

static int write_refused(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct stop *stop = ud;
    return saved_state_forget(sql, stop->instance, err);
}

int saved_state_stop(const struct instance *instance, Covey__Internal__V1__StopInstanceRequest request,
                     struct agent_route route, struct error *err)
{
    struct stop stop = {instance, saved_state_bytes(instance, saved_state_host_memory(instance->member))};
    request.save_as_run = (char *)settings_get(&instance->own.config, MACHINE_RUN_KEY);
    request.force = false;
    if (saved_state_check(instance, request.spec, false, route.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(request.save_as_run)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Unable to save the state of instance \"%s\": its start was not recorded", instance->name);
    }
    if (machine_follow_devices(instance, route.arena, err) != STATUS_OK ||
        daemon_write(the_daemon, NULL, write_reserved, &stop, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = agent_stop_instance(route, &request, NULL, err);
    if (status == STATUS_FAILED_PRECONDITION) { /* otherwise the sweep asks the member */
        daemon_write(the_daemon, NULL, write_refused, &stop, NULL, NULL, NULL, ERROR_IGNORED);
    }
    if (status != STATUS_OK) {
        return status;
    }
    crash_point("state:stopped");
    return daemon_write(the_daemon, NULL, write_saved, &stop, NULL, NULL, NULL, err);
}
