/* See due_start_sweep.h. */
#include "due_start_sweep.h"

#include "automatic_start.h"
#include "due_start.h"
#include "halted.h"
#include "power.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"
#include <stdlib.h>
#include <uthash.h>

enum {
    PAUSE_MS_MAX = 60 * 1000,     /* between the attempts for one instance */
    STILL_RUNNING_MS = 30 * 1000, /* a host may still be carrying out a stop whose call has failed */
    WRITES_MAX = 32,              /* for one member in a round; its other instances wait for the next */
};

struct attempts { /* for one record, while its member stays connected */
    char *key;    /* "instance/operation" */
    unsigned count;
    int64_t pause_ms, next_ms;
    int64_t alive_since_ms; /* or 0 */
    bool is_listed;
    UT_hash_handle hh;
};

static struct attempts *all_attempts;

struct due {
    struct instance *instance;
    const char *operation;
    int64_t priority;
    struct attempts *attempts;
};

struct round { /* of one member */
    uint64_t member;
    struct arena arena;
    struct due *list;
    size_t count;
    Covey__Internal__V1__ListInstancesResponse *host; /* newer than the rows */
    size_t writes;
    bool is_starting; /* a first attempt is under way, for which lower priorities wait */
};

struct members {
    struct arena arena;
    uint64_t *list;
    size_t count;
};

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct members *members = ud;
    bool stored = false;
    members->list = NULL;
    members->count = 0;
    const int status = due_start_is_stored(sql, &stored, err);
    if (status != STATUS_OK || !stored) {
        return status;
    }
    struct sql_stmt *s = sql_query(
        sql, "SELECT DISTINCT i.node_id FROM instances_due_starts d CROSS JOIN instances i ON i.id = d.instance_id",
        "");
    while (sql_next(s)) {
        members->list = arena_grow(&members->arena, members->list, members->count, sizeof *members->list);
        members->list[members->count++] = (uint64_t)sql_int(s, 0);
    }
    return sql_done(s, err);
}

/* Only a record whose operation has ended counts. A member's restore decides itself which instances start. */
static int read_due(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    round->list = NULL;
    round->count = 0;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT i.id, d.operation FROM instances_due_starts d JOIN instances i ON i.id = d.instance_id"
                  " WHERE i.node_id = ?1 AND i.phase = ?2 AND (SELECT state FROM nodes WHERE id = ?1) = ?3"
                  " AND d.operation NOT IN (SELECT uuid FROM operations WHERE status < ?4)"
                  " AND NOT EXISTS (SELECT 1 FROM operations WHERE node_id = ?1 AND status < ?4 AND type = ?5)",
                  "iiiii", (int64_t)round->member, (int64_t)PHASE_CREATED, (int64_t)MEMBER_CREATED, (int64_t)OP_SUCCESS,
                  (int64_t)KIND_RESTORE);
    while (sql_next(s)) {
        struct due one = {.operation = arena_strdup(&round->arena, sql_text(s, 1))};
        if (instance_load_id(sql, sql_int(s, 0), &round->arena, &one.instance, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        const char *priority = settings_get(&one.instance->expanded.config, "boot.autostart.priority");
        one.priority = priority != NULL ? strtoll(priority, NULL, 10) : 0;
        round->list = arena_grow(&round->arena, round->list, round->count, sizeof *round->list);
        round->list[round->count++] = one;
    }
    return sql_done(s, err);
}

static int by_priority(const void *a, const void *b)
{
    const struct due *x = a, *y = b;
    return (x->priority < y->priority) - (x->priority > y->priority);
}

static struct attempts *find_attempts(const struct due *due, struct arena *arena)
{
    const char *key = arena_printf(arena, "%lld/%s", (long long)due->instance->id, due->operation);
    struct attempts *one = NULL;
    HASH_FIND_STR(all_attempts, key, one);
    if (one == NULL) {
        one = xcalloc(1, sizeof *one);
        *one = (struct attempts){.key = xstrdup(key), .pause_ms = INSTANCE_SWEEP_MS};
        HASH_ADD_KEYPTR(hh, all_attempts, one->key, strlen(one->key), one);
    }
    one->is_listed = true;
    return one;
}

static void forget_unlisted_attempts(void)
{
    struct attempts *one = NULL, *next = NULL;
    HASH_ITER(hh, all_attempts, one, next)
    {
        if (one->is_listed) {
            one->is_listed = false;
            continue;
        }
        HASH_DEL(all_attempts, one); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
        free(one->key);
        free(one);
    }
}

/* Another operation may have replaced the record meanwhile. */
static int write_still_running(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct due *due = ud;
    return sql_exec(sql, err, "DELETE FROM instances_due_starts WHERE instance_id = ?1 AND operation = ?2", "is",
                    due->instance->id, due->operation);
}

static int handle_running(struct round *round, struct due *due, struct error *err)
{
    struct attempts *attempts = due->attempts;
    if (attempts->alive_since_ms == 0) {
        attempts->alive_since_ms = time_mono_ms();
    }
    if (time_mono_ms() - attempts->alive_since_ms < STILL_RUNNING_MS) {
        return STATUS_OK;
    }
    round->writes++;
    return daemon_write(the_daemon, NULL, write_still_running, due, NULL, NULL, NULL, err);
}

static int handle_due(struct round *round, struct due *due, struct error *err)
{
    const struct instance *instance = due->instance;
    struct attempts *attempts = due->attempts;
    if (instance->power.pending) {
        round->is_starting |= attempts->count == 1 && automatic_start_obstacle(instance, &round->arena) == NULL;
        return STATUS_OK;
    }
    /* This coexists with the brief check after a reconnection, which must not change the order. */
    AUTO(job_end) struct job *job = job_try(JOB_INSPECT, instance->id);
    if (!power_should_run(instance->power.state) || job == NULL || time_mono_ms() < attempts->next_ms) {
        return STATUS_OK;
    }
    const struct power_report host = power_find_report(round->host, instance->project, instance->name);
    if (host.alive) {
        return handle_running(round, due, err);
    }
    attempts->alive_since_ms = 0;
    if (!round->host->autostart_done || power_observe(&instance->power, &host) != POWER_NO_EVENT) {
        return STATUS_OK; /* the member's own starts come first, and halted.c handles an exit */
    }
    round->writes++;
    round->is_starting |= attempts->count == 0;
    attempts->count++;
    attempts->next_ms = time_mono_ms() + attempts->pause_ms;
    attempts->pause_ms = attempts->pause_ms < PAUSE_MS_MAX / 2 ? 2 * attempts->pause_ms : PAUSE_MS_MAX;
    job_end(&job); /* the start is a job of its own */
    return instance_request_restart(instance, &round->arena, err);
}

static void run_round(struct round *round)
{
    struct error err = ERROR_INIT;
    if (!member_online(the_daemon, round->member) || !attach_member_ready(round->member) ||
        attach_member_stopping(round->member) || scheduler_read(DB_LINEARIZABLE, read_due, round) != STATUS_OK ||
        round->count == 0) {
        return;
    }
    if (power_list_host(round->member, &round->arena, &round->host, &err) != STATUS_OK) {
        scheduler_fail(&err);
        return;
    }
    struct due *list = round->list;
    qsort(list, round->count, sizeof *list, by_priority);
    for (size_t i = 0; i < round->count; i++) {
        list[i].attempts = find_attempts(&list[i], &round->arena);
    }
    for (size_t i = 0; i < round->count && round->writes < WRITES_MAX && background_pause(0); i++) {
        if (round->is_starting && list[i].priority < list[i - 1].priority) {
            return;
        }
        if (handle_due(round, &list[i], &err) != STATUS_OK) { /* each further call could time out again */
            scheduler_fail_instance(list[i].instance->project, list[i].instance->name, &err);
            return;
        }
    }
}

void due_start_sweep(void)
{
    struct members members = {0};
    arena_init(&members.arena);
    if (scheduler_read(DB_LOCAL, read_members, &members) == STATUS_OK) {
        for (size_t i = 0; i < members.count; i++) {
            struct round round = {.member = members.list[i]};
            arena_init(&round.arena);
            run_round(&round);
            arena_clear(&round.arena);
        }
        forget_unlisted_attempts();
    }
    arena_clear(&members.arena);
}
