/* See copy_space.h. */
#include "copy_space.h"

#include "covey/internal/v1/space.call.h"
#include "pools.h"
#include "proto/core/hint.h"
#include "rules.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/storage/pool_fill.h"
#include "server/model/storage/xfs_pools.h"
#include <stdckdint.h>

enum { MEASURE_MS = 2000, ANSWER_MS = 2000 };

struct inquiry {
    const struct copied_data *data;
    size_t count;
    uint64_t member;
    struct arena *arena;
    struct space_agent_measure_copy_question *questions;
    struct pool_need *needs; /* for each question */
    size_t asked;
};

/* A copy within a pool is a clone, except on a plain `dir` pool. A stream of btrfs keeps what files share. */
static bool keeps_sharing(const struct inquiry *in, const struct copied_data *data,
                          const Covey__Internal__V1__PoolSpec *from, const Covey__Internal__V1__PoolSpec *to)
{
    if (data->member == in->member && data->from_pool == data->to_pool) {
        return !str_eq(from->driver, "dir") || pool_is_xfs(from);
    }
    return !data->is_disk && str_eq(from->driver, "btrfs") && str_eq(to->driver, "btrfs");
}

static int read_questions(struct sql *sql, void *ud, struct error *err)
{
    struct inquiry *in = ud;
    in->asked = 0;
    for (const struct copied_data *data = in->data; data < in->data + in->count; data++) {
        Covey__Internal__V1__CopySizeRequest request = COVEY__INTERNAL__V1__COPY_SIZE_REQUEST__INIT;
        Covey__Internal__V1__PoolSpec *to = NULL;
        if (pool_spec_of(sql, data->from_pool, data->member, &request.pool, in->arena, err) != STATUS_OK ||
            pool_spec_of(sql, data->to_pool, in->member, &to, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (str_empty(data->id) || pool_driver_remote(request.pool->driver) || pool_driver_remote(to->driver) ||
            keeps_sharing(in, data, request.pool, to) || !attach_member_ready(data->member)) {
            continue;
        }
        request.id = (char *)data->id;
        request.wait_ms = MEASURE_MS;
        in->needs[in->asked].pool = to->name;
        in->questions[in->asked++] = (struct space_agent_measure_copy_question){
            .member = data->member, .request = arena_memdup(in->arena, &request, sizeof request)};
    }
    return STATUS_OK;
}

int copy_space_check(const struct copied_data *data, size_t count, uint64_t member, struct arena *arena,
                     struct error *err)
{
    struct inquiry in = {.data = data,
                         .count = count,
                         .member = member,
                         .arena = arena,
                         .questions = arena_alloc(arena, (count + 1) * sizeof *in.questions),
                         .needs = arena_alloc(arena, (count + 1) * sizeof *in.needs)};
    if (daemon_read(the_daemon, DB_LOCAL, read_questions, &in, NULL, ERROR_IGNORED) != STATUS_OK || in.asked == 0) {
        return STATUS_OK; /* the request's transaction reports a pool or a member that does not exist */
    }
    space_agent_measure_copy_each(to_agents(arena, MEASURE_MS + ANSWER_MS), in.questions, in.asked);
    for (size_t i = 0; i < in.asked; i++) {
        in.needs[i].bytes = in.questions[i].answer != NULL ? in.questions[i].answer->bytes : 0;
    }
    return copy_space_check_needs(in.needs, in.asked, member, arena, err);
}

struct pool_inquiry {
    const char *pool;
    uint64_t member;
    struct arena *arena;
    Covey__Internal__V1__FreeSpaceRequest request;
};

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct pool_inquiry *in = ud;
    int64_t id = 0;
    if (sql_get_int(sql, &id, err, "SELECT id FROM storage_pools WHERE name = ?1", "s", in->pool) != STATUS_OK) {
        return (int)err->code;
    }
    return pool_spec_of(sql, id, in->member, &in->request.pool, in->arena, err);
}

static bool is_too_small(const char *pool, int64_t bytes, uint64_t member, struct arena *arena)
{
    struct pool_inquiry in = {pool, member, arena, COVEY__INTERNAL__V1__FREE_SPACE_REQUEST__INIT};
    Covey__Internal__V1__FreeSpace *space = NULL;
    struct error unknown = ERROR_INIT;
    in.request.wanted_bytes = bytes;
    return attach_member_ready(member) &&
           daemon_read(the_daemon, DB_LOCAL, read_pool, &in, NULL, &unknown) == STATUS_OK &&
           !pool_driver_remote(in.request.pool->driver) &&
           space_agent_get_free_space(to_agent(member, arena, ANSWER_MS), &in.request, &space, &unknown) == STATUS_OK &&
           space->bytes < bytes && !space->grows && !space->compresses;
}

/* Returns the sum for the pool of this need, or 0 if an earlier need has that pool. */
static int64_t add_up(const struct pool_need *needs, size_t count, size_t position)
{
    int64_t bytes = 0;
    for (size_t i = 0; i < count; i++) {
        const bool is_same = str_eq(needs[i].pool, needs[position].pool);
        if (is_same && i < position) {
            return 0;
        }
        if (is_same && ckd_add(&bytes, bytes, needs[i].bytes)) { /* a backup can claim any size */
            return INT64_MAX;
        }
    }
    return bytes;
}

int copy_space_check_needs(const struct pool_need *needs, size_t count, uint64_t member, struct arena *arena,
                           struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        const int64_t bytes = add_up(needs, count, i);
        if (bytes > 0 && !str_empty(needs[i].pool) && is_too_small(needs[i].pool, bytes, member, arena)) {
            error_because(err, CAUSE_NO_SPACE, STATUS_FAILED_PRECONDITION,
                          "Storage pool \"%s\" has too little free space: the data needs at least %s there, counting "
                          "each reflink copy of a file in full",
                          needs[i].pool, pool_fill_size_text(bytes, arena));
            return error_hint(err, "free space there, or choose another pool or member");
        }
    }
    return STATUS_OK;
}
