/* See copy_space.h. */
#include "copy_space.h"

#include "covey/internal/v1/space.call.h"
#include "pools.h"
#include "proto/core/hint.h"
#include "rules.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/copy_sharing.h"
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

static bool clones(const Covey__Internal__V1__PoolSpec *pool)
{
    for (size_t i = 0; i < pool->n_config; i++) {
        if (str_eq(pool->config[i]->key, "lvm.use_thinpool")) {
            return key_bool(&pool_keys, "lvm.use_thinpool", pool->config[i]->value);
        }
    }
    return !str_eq(pool->driver, "dir") || pool_is_xfs(pool);
}

/* Follows transfer/from_member.c and transfer/passes.c. Where the way of a copy varies, this is the cheapest. */
static enum copy_sharing find_sharing(const struct inquiry *in, const struct copied_data *data,
                                      const Covey__Internal__V1__PoolSpec *from,
                                      const Covey__Internal__V1__PoolSpec *to)
{
    if (data->is_disk) {
        return clones(to) ? SHARING_CHAIN : SHARING_NONE;
    }
    if (str_eq(from->driver, "btrfs") && str_eq(to->driver, "btrfs")) {
        return SHARING_EXTENTS;
    }
    return pool_is_xfs(to) && data->member != in->member ? SHARING_SNAPSHOTS : SHARING_NONE;
}

static int read_snapshots(struct sql *sql, const struct copied_data *data,
                          Covey__Internal__V1__CopySizeRequest *request, struct arena *arena, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT volume, creation_date, id FROM instances_snapshots"
                                     " WHERE instance_id = ?1 AND operation = '' UNION ALL"
                                     " SELECT volume, creation_date, id FROM storage_volumes_snapshots"
                                     " WHERE storage_volume_id = ?2 AND operation = '' ORDER BY 2, 3",
                                     "ii", data->instance, data->volume);
    while (sql_next(row)) {
        request->snapshots =
            (char **)arena_grow(arena, (void *)request->snapshots, request->n_snapshots, sizeof(char *));
        request->snapshots[request->n_snapshots++] = arena_strdup(arena, sql_text(row, 0));
    }
    return sql_done(row, err);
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
        const bool is_clone = data->member == in->member && data->from_pool == data->to_pool && clones(to);
        if (str_empty(data->id) || pool_driver_remote(request.pool->driver) || pool_driver_remote(to->driver) ||
            is_clone || !attach_member_ready(data->member)) {
            continue;
        }
        if (read_snapshots(sql, data, &request, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        request.sharing = find_sharing(in, data, request.pool, to);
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

bool copy_space_pool_clones(const char *pool, uint64_t member, struct arena *arena)
{
    struct pool_inquiry in = {pool, member, arena, COVEY__INTERNAL__V1__FREE_SPACE_REQUEST__INIT};
    return str_empty(pool) || daemon_read(the_daemon, DB_LOCAL, read_pool, &in, NULL, ERROR_IGNORED) != STATUS_OK ||
           clones(in.request.pool);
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
                          "Storage pool \"%s\" has too little free space: the data needs at least %s there, "
                          "including the snapshots and reflink copies that it cannot share",
                          needs[i].pool, pool_fill_size_text(bytes, arena));
            return error_hint(err, "free space there, choose another pool or member, or delete snapshots");
        }
    }
    return STATUS_OK;
}
