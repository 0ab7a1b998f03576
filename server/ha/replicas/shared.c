/* Failover for a dead member's instances and volumes in shared pools. No data is lost, so other members take them as
 * they are. After the member's last lease has ended, the pools are closed to it: others may then break its locks, and
 * it can no longer write. Only then do the rows change. */
#include "failover.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/sql_values.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/remote.h"
#include <stdcountof.h>
#include <string.h>

enum { SHUT_OUT_MS = 60000 };

/* The condition on `instances i` for instances in shared pools. ?1 is the member, and ?2 whether it is gone for good.
 * If it is not, instances that an evacuation has left there stay. */
#define SHARED                                                                                                         \
    " i.node_id = ?1 AND i.phase = " SQL_PHASE_CREATED                                                                 \
    " AND EXISTS (SELECT 1 FROM storage_pools o WHERE o.id = i.storage_pool_id"                                        \
    " AND o." POOL_REMOTE ") AND (?2 OR NOT EXISTS (SELECT 1 FROM instances_config c WHERE c.instance_id = i.id"       \
    " AND c.key = '" EVACUATION_ORIGIN "' AND c.value = (SELECT name FROM nodes WHERE id = ?1)))"

int shared_count(struct sql *sql, uint64_t member, bool gone, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err,
                       "SELECT (SELECT count(*) FROM instances i WHERE" SHARED ") + (SELECT count(*) FROM"
                       " storage_volumes v JOIN storage_pools o ON o.id = v.storage_pool_id WHERE v.node_id = ?1"
                       " AND v.type = " SQL_VOLUME_CUSTOM " AND o." POOL_REMOTE ")",
                       "ii", (int64_t)member, (int64_t)gone);
}

struct taking {
    struct arena *arena;
    uint64_t member;
    bool gone;
    Covey__Internal__V1__PoolSpec **pools;
    size_t pool_count;
};

/* ---- the pools ---- */

static int read_shared(struct sql *sql, void *ud, struct error *err)
{
    struct taking *in = ud;
    struct arena *arena = in->arena;
    const int64_t member = (int64_t)in->member;
    int64_t *ids = NULL;
    size_t count = 0;
    in->pool_count = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT o.id FROM storage_pools o JOIN storage_pools_nodes n ON n.storage_pool_id ="
                                   " o.id WHERE n.node_id = ?1 AND o.state = " SQL_PHASED_CREATED " AND o." POOL_REMOTE,
                                   "i", member);
    while (sql_next(s)) {
        ids = arena_grow(arena, ids, count, sizeof *ids);
        ids[count++] = sql_int(s, 0);
    }
    int status = sql_done(s, err);
    in->pools = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = pool_spec_of(sql, ids[i], daemon_id(the_daemon), &in->pools[i], arena, err);
        in->pool_count += status == STATUS_OK;
    }
    return status;
}

static int close_pools(const struct taking *in, struct error *err)
{
    const char *member = arena_printf(in->arena, "%llu", (unsigned long long)in->member);
    int status = STATUS_OK;
    for (size_t i = 0; i < in->pool_count && status == STATUS_OK; i++) {
        pool_spec_tell(in->pools[i], "volatile.ceph.gone", member, in->arena);
        if (in->gone) { /* a forced removal confirms that the host is off */
            pool_spec_tell(in->pools[i], "volatile.ceph.off", "true", in->arena);
        }
        status = agent_update_pool(to_agent_as_leader(daemon_id(the_daemon), in->arena, SHUT_OUT_MS), in->pools[i],
                                   NULL, err);
    }
    return status;
}

/* The leader adopts the custom volumes and those that are to be removed. It can reach them as well as any member. */
static int write_adopted(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    static const char *const steps[] = {
        "UPDATE storage_volumes SET node_id = ?2 WHERE node_id = ?1 AND storage_pool_id IN"
        " (SELECT o.id FROM storage_pools o WHERE o." POOL_REMOTE ")",
        "UPDATE volume_copies SET node_id = ?2 WHERE node_id = ?1 AND storage_pool_id IN"
        " (SELECT o.id FROM storage_pools o WHERE o." POOL_REMOTE ")"};
    const struct taking *in = ud;
    int status = STATUS_OK;
    for (size_t i = 0; i < countof(steps) && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, steps[i], "ii", (int64_t)in->member, (int64_t)daemon_id(the_daemon));
    }
    return status;
}

static int fence_pools(struct taking *in, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_shared, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->pool_count == 0) {
        return STATUS_OK;
    }
    if (close_pools(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_write(the_daemon, NULL, write_adopted, in, NULL, NULL, NULL, err);
}

int shared_fence(uint64_t member, bool gone, struct arena *arena, struct error *err)
{
    return fence_pools(&(struct taking){.arena = arena, .member = member, .gone = gone}, err);
}

int shared_reassign(struct sql *sql, int64_t instance, uint64_t heir, struct error *err)
{
    if (sql_exec(sql, err, "UPDATE instances SET node_id = ?2 WHERE id = ?1", "ii", instance, (int64_t)heir) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_MOVE, instance, err);
}

int shared_list(struct sql *sql, uint64_t member, bool gone, struct arena *arena, int64_t **ids, size_t *count,
                struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT i.id FROM instances i JOIN projects p ON p.id = i.project_id WHERE" SHARED
                                      " ORDER BY p.name, i.name",
                                      "ii", (int64_t)member, (int64_t)gone);
    *ids = NULL;
    *count = 0;
    while (sql_next(rows)) {
        *ids = arena_grow(arena, *ids, *count, sizeof **ids);
        (*ids)[(*count)++] = sql_int(rows, 0);
    }
    return sql_done(rows, err);
}

static int write_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const int64_t instance = *(const int64_t *)ud;
    if (due_start_delete(sql, instance, err) != STATUS_OK) { /* placement has not chosen this member */
        return (int)err->code;
    }
    return shared_reassign(sql, instance, daemon_id(the_daemon), err);
}

int shared_keep(int64_t instance, struct error *err)
{
    return daemon_write(the_daemon, NULL, write_kept, &instance, NULL, NULL, NULL, err);
}
