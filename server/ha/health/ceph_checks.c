/* The leader's check of the Ceph clusters behind the pools. */
#include "health.h"

#include "server/agent/storage/drivers/ceph_health.h"
#include "server/agent/system/conditions.h"
#include "server/model/sql_values.h"
#include "server/services/ceph/ceph.h"
#include "server/services/pools/pools.h"

enum { ANSWER_MS = 6000 }; /* the doctor waits for this */

struct ceph_pools {
    struct arena *arena;
    PoolSpec **list;
    size_t count;
};

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct ceph_pools *pools = ud;
    struct sql_stmt *s = sql_query(
        sql, "SELECT id FROM storage_pools WHERE driver IN ('ceph', 'cephfs') AND state = " SQL_PHASED_CREATED, "");
    for (pools->count = 0; sql_next(s); pools->count++) {
        pools->list = arena_grow(pools->arena, pools->list, pools->count, sizeof(void *));
        if (pool_spec_of(sql, sql_int(s, 0), daemon_id(the_daemon), &pools->list[pools->count], pools->arena, err) !=
            STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

void check_ceph(struct arena *arena)
{
    struct ceph_pools pools = {.arena = arena};
    struct findings findings = {.arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_pools, &pools, NULL, ERROR_IGNORED) != STATUS_OK) {
        return; /* the last verdict stays until the next round */
    }
    const char **causes = arena_alloc(arena, (pools.count + 1) * sizeof *causes);
    for (size_t i = 0; i < pools.count; i++) {
        size_t first = 0;
        while (first < i && !ceph_health_is_shared(pools.list[first], pools.list[i])) {
            first++;
        }
        causes[i] = first < i ? causes[first] : ceph_health_describe(pools.list[i], ANSWER_MS, arena);
        if (causes[i] != NULL) {
            findings_add(&findings, (struct condition){.kind = WARNING_CEPH,
                                                       .object = CONDITION_POOL,
                                                       .name = pools.list[i]->name,
                                                       .cause = causes[i]});
        }
    }
    struct condition *daemons = NULL;
    for (size_t i = 0, count = ceph_list_conditions(ANSWER_MS, arena, &daemons); i < count; i++) {
        findings_add(&findings, daemons[i]);
    }
    conditions_replace(WARNING_CEPH, true, findings.list, findings.count);
}
