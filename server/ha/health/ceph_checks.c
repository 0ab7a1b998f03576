/* The leader's check of the Ceph clusters behind the pools. A loaded host needs many seconds to run Ceph's programs, so
 * the check runs in the background with a long time limit, and its last verdict stands until the next. Any thread. */
#include "health.h"

#include "server/agent/storage/drivers/ceph_health.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/model/advice.h"
#include "server/model/sql_values.h"
#include "server/services/ceph/ceph.h"
#include "server/services/pools/pools.h"
#include <stdatomic.h>

enum {
    ANSWER_MS = 30 * 1000,
    DOCTOR_MS = 10 * 1000, /* half of the time that the doctor gives a member */
};

static _Atomic uint64_t checked_term; /* in which the last verdict was published */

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

/* ---- a pass ---- */

struct question {
    struct arena arena; /* has the answer */
    const PoolSpec *pool;
    size_t first; /* the first question with the same answer */
    struct ceph_complaint complaint;
    struct condition *daemons; /* the answer to the question without a pool */
    size_t daemon_count;
};

static void ask_ceph(void *ud, size_t index, struct arena *unused)
{
    struct question *question = (struct question *)ud + index;
    if (question->pool == NULL) {
        question->daemon_count = ceph_list_conditions(ANSWER_MS, &question->arena, &question->daemons);
    } else if (question->first == index) {
        question->complaint = ceph_health_describe(question->pool, ANSWER_MS, &question->arena);
    }
}

static void publish_answers(const struct question *questions, size_t pool_count, struct arena *arena)
{
    struct findings findings = {.arena = arena};
    for (size_t i = 0; i < pool_count; i++) {
        const struct ceph_complaint *complaint = &questions[questions[i].first].complaint;
        if (complaint->cause != NULL) {
            findings_add(&findings, (struct condition){
                                        .kind = WARNING_CEPH,
                                        .object = CONDITION_POOL,
                                        .name = questions[i].pool->name,
                                        .cause = complaint->cause,
                                        .advice = complaint->fix != NULL ? advise(arena, "%s", complaint->fix) : NULL,
                                        .escalation = (int)complaint->stage});
        }
    }
    for (size_t i = 0; i < questions[pool_count].daemon_count; i++) {
        findings_add(&findings, questions[pool_count].daemons[i]);
    }
    conditions_replace(WARNING_CEPH, true, findings.list, findings.count);
}

/* All questions are asked at once, so that their time limits do not add up. */
static void check_pools(const struct ceph_pools *pools, uint64_t term)
{
    struct question *questions = arena_alloc(pools->arena, (pools->count + 1) * sizeof *questions);
    for (size_t i = 0; i <= pools->count; i++) {
        struct question *one = &questions[i];
        arena_init(&one->arena);
        one->pool = i < pools->count ? pools->list[i] : NULL;
        while (one->pool != NULL && one->first < i && !ceph_health_is_shared(pools->list[one->first], one->pool)) {
            one->first++;
        }
    }
    members_each(pools->count + 1, ask_ceph, questions);
    if (daemon_leading_term(the_daemon) == term) {
        publish_answers(questions, pools->count, pools->arena);
        atomic_store(&checked_term, term);
    }
    for (size_t i = 0; i <= pools->count; i++) {
        arena_clear(&questions[i].arena);
    }
}

static int64_t run_pass(void *ud)
{
    struct arena arena;
    struct ceph_pools pools = {.arena = &arena};
    const uint64_t term = daemon_leading_term(the_daemon);
    arena_init(&arena);
    /* After a failure, the last verdict stays until the next round. */
    if (term != 0 && daemon_read(the_daemon, DB_LOCAL, read_pools, &pools, NULL, ERROR_IGNORED) == STATUS_OK) {
        check_pools(&pools, term);
    }
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

static struct background_task task = {.name = "ceph-health", .run = run_pass};

void check_ceph_request(void)
{
    (void)background_task_request(&task); /* the next round asks again */
}

int check_ceph_await(int64_t requested_ms, struct error *err)
{
    if (background_tasks_wait(task.name, requested_ms + DOCTOR_MS - time_mono_ms(), ERROR_IGNORED) == STATUS_OK ||
        atomic_load(&checked_term) == daemon_leading_term(the_daemon)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "Ceph has not answered yet.");
}
