/* See scrubs.h. */
#include "scrubs.h"

#include "covey/internal/v1/disks.call.h"
#include "proto/core/speedup.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/local_time.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/disk_states.h"
#include "server/model/storage/storage_keys.h"

#include "proto/core/time_units.h"
#include <stdlib.h>

enum {
    DAY_S = 24 * 3600,
    HOST_SCRUB_S = 35 * DAY_S, /* a host that scrubs monthly has done so within this time */
    STUCK_S = 7 * DAY_S,       /* a scrub that has run for longer keeps no other waiting */
    LOOK_BACK_S = 366 * DAY_S, /* each minute costs a check of the schedule */
    START_MS = 45 * 1000,
    GAP_MS = 150 * 1000, /* between two starts; a late report of a busy host lacks its new scrub */
};

/* How far the schedule of one pool on one member has been searched. */
struct search {
    uint64_t member;
    int64_t pool, since_s;
    char *schedule;
    int64_t last_minute; /* that was checked */
    bool is_due;
    struct search *next;
};

static struct search *searches;
static int64_t next_start_ms; /* by time_mono_ms() */

static void free_searches(struct search *list)
{
    while (list != NULL) {
        struct search *next = list->next;
        free(list->schedule);
        free(list);
        list = next;
    }
}

/* Moves the search from `former` to `searches`, or begins one. */
static struct search *continue_search(struct search **former, struct search wanted, const char *schedule)
{
    struct search **at = former;
    while (*at != NULL && !((*at)->member == wanted.member && (*at)->pool == wanted.pool &&
                            (*at)->since_s == wanted.since_s && str_eq((*at)->schedule, schedule))) {
        at = &(*at)->next;
    }
    struct search *found = *at;
    if (found != NULL) {
        *at = found->next;
    } else {
        found = xmalloc(sizeof *found);
        *found = wanted;
        found->schedule = xstrdup(schedule);
    }
    found->next = searches;
    searches = found;
    return found;
}

static const char *own_schedule(const Covey__Internal__V1__PoolSpec *pool)
{
    for (size_t i = 0; i < pool->n_config; i++) {
        if (str_eq(pool->config[i]->key, SCRUB_SCHEDULE_KEY) && !str_empty(pool->config[i]->value)) {
            return pool->config[i]->value;
        }
    }
    return NULL;
}

static bool is_within(const Covey__V1__StorageScrub *scrub, int64_t age_s, int64_t now_s)
{
    return scrub->date != NULL && now_s - scrub->date->seconds < age_s;
}

static bool is_due(struct search **former, const struct member_disks *member, size_t index, int64_t now_s)
{
    const Covey__Internal__V1__PoolSpec *pool = member->request.pools[index];
    const Covey__Internal__V1__ScrubFacts *facts = member->reports[index]->scrubbing;
    const Covey__V1__StorageScrub *last = member->reports[index]->health->scrub;
    if (!str_eq(pool->driver, "btrfs") || facts == NULL || last == NULL) {
        return false;
    }
    const char *own = own_schedule(pool), *schedule = key_value(&pool_keys, SCRUB_SCHEDULE_KEY, own);
    const int64_t since_s = facts->since_unix_s > now_s - LOOK_BACK_S ? facts->since_unix_s : now_s - LOOK_BACK_S;
    struct search *search = continue_search(former,
                                            (struct search){.member = member->id,
                                                            .pool = member->pool_ids[index],
                                                            .since_s = facts->since_unix_s,
                                                            .last_minute = since_s / 60},
                                            schedule);
    for (int64_t minute = now_s / 60; minute > search->last_minute && minute > since_s / 60 && !search->is_due;
         minute--) {
        search->is_due = local_time_due(schedule, minute, (uint64_t)search->pool);
    }
    search->last_minute = now_s / 60;
    if (own == NULL && !last->by_covey && !str_eq(last->state, "interrupted") && is_within(last, HOST_SCRUB_S, now_s)) {
        return false;
    }
    return search->is_due || (facts->resumable && !str_eq(schedule, "@never"));
}

/* A member that is online and silent may be scrubbing. */
static bool keeps_others_waiting(const struct member_disks *member, int64_t now_s)
{
    if (member->failure.code != STATUS_OK) {
        return member_online(the_daemon, member->id);
    }
    for (size_t i = 0; i < member->request.n_pools; i++) {
        const Covey__V1__StorageScrub *scrub = member->reports[i]->health->scrub;
        const Covey__Internal__V1__ScrubFacts *facts = member->reports[i]->scrubbing;
        if (scrub == NULL || !str_eq(scrub->state, "running")) {
            continue;
        }
        const bool is_own = scrub->by_covey && facts != NULL;
        if (is_own ? now_s - facts->since_unix_s < STUCK_S : scrub->date == NULL || is_within(scrub, STUCK_S, now_s)) {
            return true;
        }
    }
    return false;
}

static int start(const struct member_disks *member, size_t index, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__StartScrubRequest request = COVEY__INTERNAL__V1__START_SCRUB_REQUEST__INIT;
    request.pool = member->request.pools[index];
    request.resume = member->reports[index]->scrubbing->resumable;
    if (disk_agent_start_scrub(to_agent_as_leader(member->id, arena, START_MS), &request, NULL, err) != STATUS_OK) {
        return error_prefix(err, "Failed to scrub storage pool \"%s\" on %s", request.pool->name, member->name);
    }
    log_info("pool.scrub", "pool=%s member=%s resumed=%d", request.pool->name, member->name, request.resume);
    return STATUS_OK;
}

struct candidate {
    const struct member_disks *member;
    size_t index;
};

static int compare_candidates(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    const int64_t first = x->member->reports[x->index]->scrubbing->since_unix_s;
    const int64_t second = y->member->reports[y->index]->scrubbing->since_unix_s;
    return (first > second) - (first < second);
}

int scrubs_start_due(const struct disk_survey *survey, struct error *err)
{
    const int64_t now_s = time_unix_ns() / NS_PER_S;
    struct search *former = searches;
    struct candidate *due = NULL;
    size_t count = 0;
    bool waits = time_mono_ms() < next_start_ms;
    searches = NULL;
    for (const struct member_disks *member = survey->members; member < survey->members + survey->count; member++) {
        waits = waits || keeps_others_waiting(member, now_s);
        for (size_t i = 0; i < member->request.n_pools; i++) {
            if (is_due(&former, member, i, now_s)) {
                due = arena_grow(survey->arena, due, count, sizeof *due);
                due[count++] = (struct candidate){member, i};
            }
        }
    }
    free_searches(former);
    if (waits || count == 0) {
        return STATUS_OK;
    }
    /* The one that has waited longest comes first. One that its host refuses does not keep the next from starting. */
    qsort(due, count, sizeof *due, compare_candidates);
    next_start_ms = time_mono_ms() + speedup_shorten(GAP_MS);
    int status = STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        struct error why = ERROR_INIT;
        if (start(due[i].member, due[i].index, survey->arena, &why) == STATUS_OK) {
            break;
        }
        *err = why;
        status = (int)why.code;
        if (why.code == STATUS_DEADLINE_EXCEEDED || why.code == STATUS_UNAVAILABLE) { /* it may have started */
            break;
        }
    }
    return status;
}
