/* See state_files.h. */
#include "state_files.h"

#include "covey/internal/v1/saved_state.call.h"
#include "saved_state.h"
#include "server/agent/runtimes.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/services/instances/read/pass_instance.h"

enum {
    FIND_MS = 10000,     /* a volume in a shared pool is mounted first */
    DISCARD_MS = 300000, /* a file system may take long to free a large file */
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
    }
}

#define UNCONFIRMED                                                                                                    \
    " FROM saved_states s CROSS JOIN instances i ON i.id = s.instance_id"                                              \
    " WHERE s.snapshot_id IS NULL AND NOT i.stateful AND i.phase = ?1"

static int find_unconfirmed(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    return reconcile_list_add_rows(
        owed, sql_query(sql, "SELECT i.id, i.node_id" UNCONFIRMED, "i", (int64_t)PHASE_CREATED), err);
}

struct confirmation {
    struct pass *pass;
    struct pass_instance found;
};

/* NOT_FOUND if the job before has stored the result. */
static int read_unconfirmed(struct sql *sql, void *ud, struct error *err)
{
    struct confirmation *in = ud;
    int64_t id = 0;
    if (sql_get_int(sql, &id, err, "SELECT i.id" UNCONFIRMED " AND s.instance_id = ?2", "ii", (int64_t)PHASE_CREATED,
                    in->pass->item.id) != STATUS_OK) {
        return (int)err->code;
    }
    return pass_instance_load(sql, in->pass, &in->found, err);
}

static int confirm(struct pass *pass, struct error *err)
{
    struct confirmation in = {.pass = pass};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_unconfirmed, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A member that is shutting down may still be writing the state. The next sweep finds the machine again. */
    const uint64_t member = in.found.instance->member;
    if (!member_online(the_daemon, member) || attach_member_stopping(member)) {
        return STATUS_OK;
    }
    return check_root(in.found.instance, in.found.spec, pass->arena, err);
}

const struct reconcile_step saved_state_step = {
    .name = "saved-state", .job = JOB_APPLY, .member_limit = 1, .find = find_unconfirmed, .run = confirm};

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
