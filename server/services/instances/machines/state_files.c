/* See state_files.h. */
#include "state_files.h"

#include "covey/internal/v1/saved_state.call.h"
#include "saved_state.h"
#include "server/agent/runtimes.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"

enum {
    STEP_SAVED_STATES = 33, /* storage/schema/033_machine_state.sql */
    FIND_MS = 10000,        /* a volume in a shared pool is mounted first */
    DISCARD_MS = 300000,    /* a file system may take long to free a large file */
};

/* ---- the records follow the files ---- */

struct finding {
    const struct instance *instance;
    int64_t bytes;
    bool found;
};

static int write_finding(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct finding *in = ud;
    return in->found ? saved_state_record(sql, in->instance, in->bytes, err)
                     : saved_state_forget(sql, in->instance, err);
}

static int check_root(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                      struct error *err)
{
    Covey__Internal__V1__FindSavedStateRequest request = COVEY__INTERNAL__V1__FIND_SAVED_STATE_REQUEST__INIT;
    Covey__Internal__V1__FindSavedStateResponse *response = NULL;
    struct finding in = {instance, saved_state_bytes(instance, saved_state_host_memory(instance->member)), false};
    request.spec = (Covey__Internal__V1__InstanceSpec *)spec;
    request.run = (char *)settings_get(&instance->own.config, MACHINE_RUN_KEY);
    if (!str_empty(request.run)) {
        if (saved_state_agent_find_saved_state(to_agent(instance->member, arena, FIND_MS), &request, &response, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        in.found = response->found;
    }
    if (daemon_write(the_daemon, NULL, write_finding, &in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance->stateful = in.found;
    return STATUS_OK;
}

void state_files_check(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    struct error err = ERROR_INIT;
    if (runtimes_can_save(instance->type) && check_root(instance, spec, arena, &err) != STATUS_OK) {
        log_info("machine.state", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, err.text);
        scheduler_fail_instance(instance->project, instance->name, &err);
    }
}

struct unconfirmed {
    struct arena arena;
    struct instance **instances;
    size_t count;
};

static int read_unconfirmed(struct sql *sql, void *ud, struct error *err)
{
    struct unconfirmed *in = ud;
    bool known = false;
    int status = db_schema_has(sql, STEP_SAVED_STATES, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT i.id FROM saved_states s JOIN instances i ON i.id = s.instance_id"
                                   " WHERE s.snapshot_id IS NULL AND NOT i.stateful AND i.phase = ?1",
                                   "i", (int64_t)PHASE_CREATED);
    while (status == STATUS_OK && sql_next(s)) {
        in->instances = arena_grow(&in->arena, in->instances, in->count, sizeof(void *));
        status = instance_load_id(sql, sql_int(s, 0), &in->arena, &in->instances[in->count++], err);
    }
    if (status != STATUS_OK) {
        sql_done(s, ERROR_IGNORED);
        return status;
    }
    return sql_done(s, err);
}

/* A member that is shutting down may still be writing the state. */
static void confirm(const struct instance *listed, struct arena *arena)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (!member_online(the_daemon, listed->member) || attach_member_stopping(listed->member)) {
        return;
    }
    AUTO(job_end) struct job *job = job_try(JOB_UPDATE, listed->id);
    if (job != NULL &&
        instance_find(listed->project, listed->name, arena, &instance, &spec, ERROR_IGNORED) == STATUS_OK &&
        instance->id == listed->id) {
        state_files_check(instance, spec, arena);
    }
}

/* The next sweep repeats whatever fails. */
void state_files_sweep(void)
{
    struct unconfirmed in = {0};
    arena_init(&in.arena);
    if (scheduler_read(DB_LOCAL, read_unconfirmed, &in) == STATUS_OK) {
        for (size_t i = 0; i < in.count; i++) {
            confirm(in.instances[i], &in.arena);
        }
    }
    arena_clear(&in.arena);
}

/* ---- files without a record ---- */

int state_files_discard(const struct instance *instance, const Covey__Internal__V1__VolumeSpec *volume,
                        struct arena *arena, struct error *err)
{
    if (!runtimes_can_save(instance->type)) {
        return STATUS_OK;
    }
    return saved_state_agent_discard_saved_state(to_agent_as_leader(instance->member, arena, DISCARD_MS), volume, NULL,
                                                 err);
}
