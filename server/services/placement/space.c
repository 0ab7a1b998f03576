/* See space.h. */
#include "space.h"

#include "covey/internal/v1/space.call.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/sql_values.h"
#include "server/model/storage/pool_fill.h"
#include "server/services/pools/pools.h"

#include <stdckdint.h>

enum { ANSWER_MS = 2000 };

void space_demand_add(struct space_demand *demand, const char *pool, int64_t bytes, struct arena *arena)
{
    if (bytes <= 0 || str_empty(pool)) {
        return;
    }
    for (struct pool_demand *one = demand->pools; one < demand->pools + demand->count; one++) {
        if (str_eq(one->pool, pool)) {
            if (ckd_add(&one->bytes, one->bytes, bytes)) { /* a backup can claim any size */
                one->bytes = INT64_MAX;
            }
            return;
        }
    }
    demand->pools = arena_grow(arena, demand->pools, demand->count, sizeof *demand->pools);
    demand->pools[demand->count++] = (struct pool_demand){.pool = pool, .bytes = bytes};
}

void space_demand_exempt(struct space_demand *demand, uint64_t member, struct arena *arena)
{
    demand->exempt = arena_grow(arena, demand->exempt, demand->exempt_count, sizeof member);
    demand->exempt[demand->exempt_count++] = member;
}

/* ---- asking the members ---- */

struct inquiry {
    const struct space_demand *demand;
    struct arena *arena;
    struct space_agent_get_free_space_question *questions;
    size_t count;
};

static bool is_exempt(const struct space_demand *demand, uint64_t member)
{
    for (size_t i = 0; i < demand->exempt_count; i++) {
        if (demand->exempt[i] == member) {
            return true;
        }
    }
    return false;
}

static int add_questions(struct sql *sql, struct inquiry *in, const struct pool_demand *pool, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT o.id, x.node_id FROM storage_pools o JOIN storage_pools_nodes x"
                                     " ON x.storage_pool_id = o.id WHERE o.name = ?1 AND x.state = " SQL_PHASED_CREATED
                                     " AND NOT (o." POOL_REMOTE ")",
                                     "s", pool->pool);
    while (sql_next(row)) {
        const uint64_t member = (uint64_t)sql_int(row, 1);
        Covey__Internal__V1__FreeSpaceRequest request = COVEY__INTERNAL__V1__FREE_SPACE_REQUEST__INIT;
        request.wanted_bytes = pool->bytes;
        if (is_exempt(in->demand, member)) {
            continue;
        }
        if (pool_spec_of(sql, sql_int(row, 0), member, &request.pool, in->arena, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
        in->questions = arena_grow(in->arena, in->questions, in->count, sizeof *in->questions);
        in->questions[in->count++] = (struct space_agent_get_free_space_question){
            .member = member, .request = arena_memdup(in->arena, &request, sizeof request)};
    }
    return sql_done(row, err);
}

static int read_questions(struct sql *sql, void *ud, struct error *err)
{
    struct inquiry *in = ud;
    in->questions = NULL;
    in->count = 0;
    for (size_t i = 0; i < in->demand->count; i++) {
        if (add_questions(sql, in, &in->demand->pools[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void take_answer(struct space_demand *demand, const struct space_agent_get_free_space_question *question,
                        struct arena *arena)
{
    for (struct pool_demand *one = demand->pools; one < demand->pools + demand->count; one++) {
        if (question->answer != NULL && str_eq(one->pool, question->request->pool->name)) {
            one->members = arena_grow(arena, one->members, one->member_count, sizeof *one->members);
            one->members[one->member_count++] =
                (struct free_space){question->member, question->answer->bytes, question->answer->grows};
        }
    }
}

void space_demand_ask(struct space_demand *demand, struct arena *arena)
{
    struct inquiry in = {.demand = demand, .arena = arena};
    size_t asked = 0;
    if (demand->count == 0 ||
        daemon_read(the_daemon, DB_LOCAL, read_questions, &in, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    for (size_t i = 0; i < in.count; i++) {
        if (attach_member_ready(in.questions[i].member)) {
            in.questions[asked++] = in.questions[i];
        }
    }
    space_agent_get_free_space_each(to_agents(arena, ANSWER_MS), in.questions, asked);
    for (size_t i = 0; i < asked; i++) {
        take_answer(demand, &in.questions[i], arena);
    }
}

/* ---- the result ---- */

enum fit_cause pool_demand_check(const struct pool_demand *demand, uint64_t member)
{
    for (const struct free_space *one = demand->members; one < demand->members + demand->member_count; one++) {
        if (one->member == member && demand->bytes > one->bytes - POOL_SPARE_BYTES) {
            return demand->bytes > one->bytes && !one->grows ? FIT_POOL_TOO_SMALL : FIT_POOL_TIGHT;
        }
    }
    return FIT_NO_CAUSE;
}

bool space_demand_fits(const struct space_demand *demand, uint64_t member)
{
    for (size_t i = 0; i < demand->count; i++) {
        if (pool_demand_check(&demand->pools[i], member) == FIT_POOL_TOO_SMALL) {
            return false;
        }
    }
    return true;
}
