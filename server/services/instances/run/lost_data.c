/* See lost_data.h. */
#include "lost_data.h"

#include "covey/internal/v1/probes.call.h"
#include "server/cluster/agents.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"

char **lost_data_find_each(uint64_t member, Covey__Internal__V1__InstanceSpec **specs, size_t count,
                           struct arena *arena)
{
    Covey__Internal__V1__FindLostDataRequest request = COVEY__INTERNAL__V1__FIND_LOST_DATA_REQUEST__INIT;
    Covey__Internal__V1__FindLostDataResponse *answer = NULL;
    request.instances = specs;
    request.n_instances = count;
    const int status =
        data_probe_agent_find_lost_data(to_agent(member, arena, LOST_DATA_MS), &request, &answer, ERROR_IGNORED);
    return status == STATUS_OK && answer->n_losses == count ? answer->losses : NULL;
}

const char *lost_data_find(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    char **losses = lost_data_find_each(member, &spec, 1, arena);
    return losses != NULL && !str_empty(losses[0]) ? losses[0] : NULL;
}

struct replica_count {
    int64_t instance, count;
};

static int count_replicas(struct sql *sql, void *ud, struct error *err)
{
    struct replica_count *in = ud;
    return sql_get_int(sql, &in->count, err, "SELECT count(*) FROM instances_replicas WHERE instance_id = ?1", "i",
                       in->instance);
}

void lost_data_hint_move(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                         struct error *err)
{
    struct replica_count replicas = {.instance = instance->id};
    if (err->code == STATUS_CANCELLED || lost_data_find(instance->member, spec, arena) == NULL ||
        daemon_read(the_daemon, DB_LOCAL, count_replicas, &replicas, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    if (replicas.count > 0) {
        error_advise(err, REMEDY(REPLICA_PROMOTE, .project = instance->project, .instance = instance->name),
                     "to continue from a replica, first run {}");
    } else {
        error_advise(err,
                     REMEDY(CONFIG_SET, .project = instance->project, .instance = instance->name,
                            .config = {{"cluster.evacuate", "stop"}}),
                     "it has no replica[; to leave it on %s, run {}]", instance->member_name);
    }
}
