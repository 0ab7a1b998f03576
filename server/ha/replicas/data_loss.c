/* See data_loss.h. This job asks only the members that show a symptom, so a healthy cluster costs one query. The time
 * of a loss is only in memory: a new leader counts again, as it does for a silent member. */
#include "data_loss.h"

#include "failover.h"
#include "proto/core/speedup.h"
#include "proto/core/time_units.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/self_request.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/run/lost_data.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    WATCH_MS = 5000,
    ATTEMPT_GAP_MS = 30 * 1000, /* between two failovers of an instance that has stayed */
};

struct loss {
    int64_t instance;
    uint64_t member;
    int64_t since_ns; /* Unix time, only for reports */
    int64_t since_ms, next_attempt_ms;
    bool blocks_stop;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct loss *list;    /* sorted by instance */
    size_t count;
    uint64_t term; /* only the job changes this, so it reads it without the lock */
} losses = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct suspect_member {
    uint64_t id;
    int64_t *instances;
    Covey__Internal__V1__InstanceSpec **specs;
    size_t count;
    struct arena arena; /* holds the answer */
    char **answer;
};

struct round {
    struct arena *arena;
    struct suspect_member *members;
    size_t member_count, instance_count;
};

int data_loss_spec(struct sql *sql, const struct instance *instance, struct arena *arena,
                   Covey__Internal__V1__InstanceSpec **out, struct error *err)
{
    struct followers followers;
    if (instance_agent_spec(sql, instance, arena, out, err) != STATUS_OK ||
        followers_load(sql, instance, arena, &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__InstanceSpec *spec = *out;
    size_t kept = 0;
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const struct device_settings *device = devices_find(&instance->expanded.devices, spec->volumes[i]->device);
        if (device != NULL && followers_attached_by(&followers, device) != NULL) {
            spec->volumes[kept++] = spec->volumes[i];
        }
    }
    spec->n_volumes = kept;
    return STATUS_OK;
}

/* ---- the known losses ---- */

static int by_instance(const void *a, const void *b)
{
    const int64_t x = ((const struct loss *)a)->instance, y = ((const struct loss *)b)->instance;
    return (x > y) - (x < y);
}

/* The caller holds the lock. */
static struct loss *find_loss(int64_t instance)
{
    const struct loss key = {.instance = instance};
    const bool is_current = losses.count > 0 && losses.term == daemon_term(the_daemon);
    return is_current ? bsearch(&key, losses.list, losses.count, sizeof key, by_instance) : NULL;
}

int64_t data_loss_since_ns(int64_t instance)
{
    pthread_mutex_lock(&losses.lock);
    const struct loss *loss = find_loss(instance);
    const int64_t since_ns = loss != NULL ? loss->since_ns : 0;
    pthread_mutex_unlock(&losses.lock);
    return since_ns;
}

void data_loss_begin_stop(int64_t instance)
{
    pthread_mutex_lock(&losses.lock);
    struct loss *loss = find_loss(instance);
    if (loss != NULL) {
        loss->next_attempt_ms = INT64_MAX;
    }
    pthread_mutex_unlock(&losses.lock);
}

void data_loss_end_stop(int64_t instance, bool has_stopped)
{
    pthread_mutex_lock(&losses.lock);
    struct loss *loss = find_loss(instance);
    const bool is_news = loss != NULL && loss->blocks_stop == has_stopped;
    if (loss != NULL) {
        loss->next_attempt_ms = time_mono_ms() + speedup_shorten(ATTEMPT_GAP_MS);
        loss->blocks_stop = !has_stopped;
    }
    pthread_mutex_unlock(&losses.lock);
    if (is_news) {
        placement_doubt_pools(); /* renews the report */
    }
}

bool data_loss_blocks_stop(int64_t instance)
{
    pthread_mutex_lock(&losses.lock);
    const struct loss *loss = find_loss(instance);
    const bool blocks = loss != NULL && loss->blocks_stop;
    pthread_mutex_unlock(&losses.lock);
    return blocks;
}

static bool is_confirmed(const struct suspect_member *member, size_t index)
{
    return member->answer != NULL && !str_empty(member->answer[index]);
}

/* A missing answer neither begins nor ends a loss. A member that has been away is no suspect meanwhile, so its pools
 * get the whole threshold after a boot. */
static void update_losses(const struct round *round, uint64_t term)
{
    struct loss *list = xcalloc(round->instance_count + 1, sizeof *list);
    size_t count = 0;
    bool has_new = false;
    pthread_mutex_lock(&losses.lock);
    for (size_t m = 0; m < round->member_count; m++) {
        const struct suspect_member *member = &round->members[m];
        for (size_t i = 0; i < member->count; i++) {
            const struct loss *known = find_loss(member->instances[i]);
            const bool is_known = known != NULL && known->member == member->id;
            if (is_known && (is_confirmed(member, i) || (member->answer == NULL && member_connected(member->id)))) {
                list[count++] = *known;
            } else if (is_confirmed(member, i)) {
                list[count++] = (struct loss){.instance = member->instances[i],
                                              .member = member->id,
                                              .since_ns = time_unix_ns(),
                                              .since_ms = time_mono_ms()};
                has_new = true;
                log_warn("replicas.data_lost", "instance=%s project=%s text=\"%s\"", member->specs[i]->name,
                         member->specs[i]->project, member->answer[i]);
            }
        }
    }
    qsort(list, count, sizeof *list, by_instance);
    free(losses.list);
    losses.list = list;
    losses.count = count;
    losses.term = term;
    pthread_mutex_unlock(&losses.lock);
    if (has_new) {
        placement_doubt_pools(); /* renews the report */
    }
}

/* ---- asking the members ---- */

static int add_suspect(struct sql *sql, struct round *round, uint64_t member_id, int64_t id, struct error *err)
{
    struct arena *arena = round->arena;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_load_id(sql, id, arena, &instance, err) != STATUS_OK ||
        data_loss_spec(sql, instance, arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (round->member_count == 0 || round->members[round->member_count - 1].id != member_id) {
        round->members = arena_grow(arena, round->members, round->member_count, sizeof *round->members);
        round->members[round->member_count++] = (struct suspect_member){.id = member_id};
    }
    struct suspect_member *member = &round->members[round->member_count - 1];
    member->instances = arena_grow(arena, member->instances, member->count, sizeof id);
    member->specs =
        (Covey__Internal__V1__InstanceSpec **)arena_grow(arena, (void *)member->specs, member->count, sizeof(void *));
    member->instances[member->count] = id;
    member->specs[member->count++] = spec;
    round->instance_count++;
    return STATUS_OK;
}

/* The symptoms are a fault of one of the member's pools, a lost disk that nobody has acknowledged, and the instance's
 * failed automatic start, which comes soonest after a boot. */
static int read_suspects(struct sql *sql, void *ud, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT DISTINCT i.node_id, i.id FROM warnings w CROSS JOIN instances i ON i.node_id = w.node_id"
        " WHERE w.status <> ?5 AND (w.type_code IN (?1, ?2) OR (w.type_code = ?3 AND w.status = ?6)"
        " OR (w.type_code = ?4 AND i.power_error <> '')) AND w.type_code IN (?1, ?2, ?3, ?4)"
        " AND i.phase = " SQL_PHASE_CREATED
        " AND EXISTS (SELECT 1 FROM instances_replicas r WHERE r.instance_id = i.id) ORDER BY 1",
        "iiiiii", (int64_t)WARNING_POOL_UNAVAILABLE, (int64_t)WARNING_POOL_UNWRITABLE, (int64_t)WARNING_DISK_LOST,
        (int64_t)WARNING_AUTOSTART, (int64_t)WARNING_RESOLVED, (int64_t)WARNING_NEW);
    while (sql_next(row)) {
        const uint64_t member = (uint64_t)sql_int(row, 0);
        if (attach_member_ready(member) && !attach_member_stopping(member) &&
            add_suspect(sql, ud, member, sql_int(row, 1), err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

static void ask_member(void *ud, size_t index, struct arena *unused)
{
    struct suspect_member *member = &((struct round *)ud)->members[index];
    arena_init(&member->arena);
    member->answer = lost_data_find_each(member->id, member->specs, member->count, &member->arena);
}

/* ---- the failover ---- */

static void request_failover(const struct suspect_member *member, struct arena *arena)
{
    const int64_t now_ms = time_mono_ms(), threshold_ms = healing_threshold_ms();
    Covey__Internal__V1__TakeOverRequest request = COVEY__INTERNAL__V1__TAKE_OVER_REQUEST__INIT;
    struct error err = ERROR_INIT;
    request.leader = daemon_id(the_daemon);
    request.term = losses.term;
    request.member = member->id;
    request.lost_instances = arena_alloc(arena, member->count * sizeof *request.lost_instances);
    pthread_mutex_lock(&losses.lock);
    for (size_t i = 0; i < member->count && threshold_ms != 0; i++) {
        struct loss *loss = is_confirmed(member, i) ? find_loss(member->instances[i]) : NULL;
        if (loss != NULL && now_ms - loss->since_ms >= threshold_ms && now_ms >= loss->next_attempt_ms) {
            loss->next_attempt_ms = now_ms + speedup_shorten(ATTEMPT_GAP_MS);
            request.lost_instances[request.n_lost_instances++] = loss->instance;
        }
    }
    pthread_mutex_unlock(&losses.lock);
    const struct self_request asked = {
        .service = "covey.internal.v1.Replicas", .method = "TakeOver", .request = &request.base};
    if (request.n_lost_instances > 0 && self_request_send(&asked, arena, &err) != STATUS_OK &&
        err.code != STATUS_FAILED_PRECONDITION) { /* the latter: none of them can fail over */
        log_warn("replicas.takeover", "member=%" PRIu64 " error=\"%s\"", member->id, err.text);
    }
}

static void watch_losses(void)
{
    const uint64_t term = daemon_term(the_daemon);
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct round round = {.arena = &arena};
    if (scheduler_read(DB_LOCAL, read_suspects, &round) != STATUS_OK) {
        return;
    }
    members_each(round.member_count, ask_member, &round);
    update_losses(&round, term);
    for (size_t i = 0; i < round.member_count; i++) {
        request_failover(&round.members[i], &arena);
        arena_clear(&round.members[i].arena);
    }
}

void data_loss_register(void)
{
    static const struct scheduler_job job = {.name = "data-loss", .interval_ms = WATCH_MS, .run = watch_losses};
    scheduler_add(&job);
}
