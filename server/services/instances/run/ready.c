/* See ready.h. */
#include "ready.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include <pthread.h>
#include <stdlib.h>
#include <uthash.h>

#define READY_KEY "volatile.last_state.ready"

/* The init process under which an instance became ready. The report of a reboot may arrive after the new guest has
 * declared itself ready, and must not undo that. */
struct ready_init {
    int64_t id, pid;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects by_id */
    struct ready_init *by_id;
} inits = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Pid 0 forgets the instance. */
static void remember_init(int64_t id, int64_t pid)
{
    struct ready_init *init = NULL;
    pthread_mutex_lock(&inits.lock);
    HASH_FIND(hh, inits.by_id, &id, sizeof id, init);
    if (init != NULL && pid == 0) {
        HASH_DEL(inits.by_id, init);
        free(init);
    } else if (init != NULL) {
        init->pid = pid;
    } else if (pid != 0) {
        init = xcalloc(1, sizeof *init);
        *init = (struct ready_init){.id = id, .pid = pid};
        HASH_ADD(hh, inits.by_id, id, sizeof init->id, init);
    }
    pthread_mutex_unlock(&inits.lock);
}

static bool is_ready_init(int64_t id, int64_t pid)
{
    struct ready_init *init = NULL;
    pthread_mutex_lock(&inits.lock);
    HASH_FIND(hh, inits.by_id, &id, sizeof id, init);
    const bool same = init != NULL && init->pid == pid;
    pthread_mutex_unlock(&inits.lock);
    return same;
}

bool instance_is_ready(const struct instance *instance)
{
    return config_flag(&instance->own.config, READY_KEY, false) != 0;
}

int instance_clear_ready(struct sql *sql, int64_t id, struct error *err)
{
    remember_init(id, 0);
    return sql_exec(sql, err,
                    "UPDATE instances_config SET value = 'false' WHERE instance_id = ?1 AND key = '" READY_KEY "'", "i",
                    id);
}

struct ready_change {
    const struct instance *instance;
    int64_t pid;
    bool ready;
};

static int write_ready(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct ready_change *change = ud;
    remember_init(change->instance->id, change->ready ? change->pid : 0);
    return config_put(sql, change->instance->id, READY_KEY, change->ready ? "true" : "false", err);
}

int instance_set_ready(struct rpc_call *call, const struct instance *instance,
                       const Covey__Internal__V1__InstanceSpec *spec, bool ready, struct error *err)
{
    Covey__V1__InstanceState *answer = NULL;
    if (!ready && !instance_is_ready(instance)) {
        return STATUS_OK;
    }
    if (agent_get_instance_state(to_agent(instance->member, rpc_arena(call), 0), spec, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct ready_change change = {instance, answer->pid, ready};
    if (change.pid <= 0) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is not running");
    }
    if (ready && instance_is_ready(instance) && is_ready_init(instance->id, change.pid)) {
        return STATUS_OK;
    }
    if (daemon_write_call(call, "ready", write_ready, &change, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (ready) {
        instance_event("instance-ready", instance, NULL, NULL);
    }
    return STATUS_OK;
}

static int write_rebooted(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct ready_change *change = ud;
    const int64_t id = change->instance->id;
    return is_ready_init(id, change->pid) ? STATUS_OK : instance_clear_ready(sql, id, err);
}

int instance_check_ready(const struct instance *instance, int64_t pid, struct error *err)
{
    struct ready_change change = {.instance = instance, .pid = pid};
    return instance_is_ready(instance) ? daemon_write(the_daemon, NULL, write_rebooted, &change, NULL, NULL, NULL, err)
                                       : STATUS_OK;
}

void instance_keep_ready(const struct instance *instance, int64_t pid)
{
    remember_init(instance->id, instance_is_ready(instance) ? pid : 0);
}
