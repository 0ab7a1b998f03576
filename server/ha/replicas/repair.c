/* See repair.h. */
#include "repair.h"

#include "proto/core/speedup.h"
#include "queue.h"
#include "replicas.h"
#include "send_turn.h"
#include "server/ha/evacuation/readiness.h"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    PAUSE_MS_MIN = 5000,
    PAUSE_DOUBLINGS_MAX = 6, /* about five minutes; on dir pools, each attempt freezes the instance */
    FAILING_ATTEMPTS = 3,
    REPLACEMENT_DELAY_MS = 20 * 1000,
};

/* A bridge may be missing for a moment while its host reloads its network, and a new replica is a full copy. */
#define REPLACEMENT "a replica is on a member that could not run the instance"

int repair_find(struct sql *sql, const struct instance *instance, const struct online_members *online,
                const struct replica_assessment *assessment, const char **need, struct arena *arena, struct error *err)
{
    return repair_find_beside(sql, instance, online, assessment, false, need, arena, err);
}

int repair_find_beside(struct sql *sql, const struct instance *instance, const struct online_members *online,
                       const struct replica_assessment *assessment, bool skips_busy, const char **need,
                       struct arena *arena, struct error *err)
{
    const size_t wanted = replicas_wanted(instance);
    struct placement_query query;
    size_t holders = 0, others = 0, unfit = 0;
    const char *unfit_need = NULL;
    *need = NULL;
    if (replicas_query_load(sql, instance, online, &query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    placement_decide_in_turn(&query, &(uint64_t){0});
    for (const struct placement_member *member = query.members; member < query.members + query.count; member++) {
        const struct replica_status *status = replica_status_on(assessment, member->id);
        if (skips_busy && replica_transfer_runs(instance_uuid(instance), member->id)) {
            holders += member->verdict < VERDICT_REFUSED;
            continue;
        }
        if (member->verdict == VERDICT_UNFIT && status != NULL) {
            unfit++;
            if (status->needs_update && member->fit.need->kind != SOURCE_POOL) {
                unfit_need = arena_printf(arena, "%s: the replica is out of date", member->name);
            }
        }
        if (member->verdict >= VERDICT_REFUSED) {
            continue;
        }
        holders += status != NULL;
        others += status == NULL;
        if (status != NULL && status->needs_update) {
            *need = status->problem != NULL ? status->problem
                                            : arena_printf(arena, "%s: the replica is out of date", member->name);
        }
    }
    if (*need == NULL && holders < wanted) {
        *need = unfit_need;
    }
    if (*need == NULL && holders < wanted && others > 0 && holders + unfit >= wanted) {
        *need = REPLACEMENT;
    }
    if (*need == NULL && holders < wanted && others > 0) {
        *need = arena_printf(arena, "%zu of %zu possible replicas exist", holders,
                             holders + others < wanted ? holders + others : wanted);
    }
    return STATUS_OK;
}

struct repair {
    int64_t instance;
    char *need;
    unsigned failures;
    bool requested, named;
    int64_t next_ms;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects the table and its entries */
    struct repair *all;
} repairs = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct repair *find_repair(int64_t instance)
{
    struct repair *repair = NULL;
    HASH_FIND(hh, repairs.all, &instance, sizeof instance, repair);
    return repair;
}

void repair_request(const struct instance *instance, const char *need, bool updating)
{
    pthread_mutex_lock(&repairs.lock);
    struct repair *repair = find_repair(instance->id);
    if (repair == NULL) {
        repair = xcalloc(1, sizeof *repair);
        repair->instance = instance->id;
        HASH_ADD(hh, repairs.all, instance, sizeof repair->instance, repair);
    }
    repair->named = true;
    if (!str_eq(repair->need, need)) {
        free(repair->need);
        repair->need = xstrdup(need);
        repair->failures = 0;
        repair->requested = false;
        repair->next_ms =
            strstr(need, REPLACEMENT) != NULL ? time_mono_ms() + speedup_shorten(REPLACEMENT_DELAY_MS) : 0;
    }
    if (!updating && repair->requested) {
        const unsigned doublings = repair->failures < PAUSE_DOUBLINGS_MAX ? repair->failures : PAUSE_DOUBLINGS_MAX;
        repair->next_ms = time_mono_ms() + speedup_shorten((int64_t)PAUSE_MS_MIN << doublings);
        repair->failures++;
        repair->requested = false;
    } else if (!updating && time_mono_ms() >= repair->next_ms) {
        repair->requested = true;
        replicas_queue_add(instance->id, instance->project, instance->name, QUEUE_REPAIR);
    }
    pthread_mutex_unlock(&repairs.lock);
}

void repair_keep(int64_t instance)
{
    pthread_mutex_lock(&repairs.lock);
    struct repair *repair = find_repair(instance);
    if (repair != NULL) {
        repair->named = true;
    }
    pthread_mutex_unlock(&repairs.lock);
}

bool repair_end_round(void)
{
    pthread_mutex_lock(&repairs.lock);
    struct repair *repair = repairs.all;
    HASH_CLEAR(hh, repairs.all);
    for (struct repair *next; repair != NULL; repair = next) {
        next = repair->hh.next;
        if (repair->named) {
            repair->named = false;
            HASH_ADD(hh, repairs.all, instance, sizeof repair->instance, repair);
        } else {
            free(repair->need);
            free(repair);
        }
    }
    const bool remain = repairs.all != NULL;
    pthread_mutex_unlock(&repairs.lock);
    return remain;
}

static bool is_failing(int64_t instance)
{
    pthread_mutex_lock(&repairs.lock);
    const struct repair *repair = find_repair(instance);
    const bool failing = repair != NULL && repair->failures >= FAILING_ATTEMPTS;
    pthread_mutex_unlock(&repairs.lock);
    return failing;
}

static int check_readiness(struct sql *sql, const struct instance *instance, const struct online_members *online,
                           struct readiness_finding *out, struct arena *arena, struct error *err)
{
    const size_t wanted = replicas_wanted(instance);
    struct replica_assessment assessment;
    struct replica_shortage shortage;
    const char *need = NULL;
    if (wanted == 0) {
        return STATUS_OK;
    }
    if (replicas_assess(sql, instance, online, NULL, arena, &assessment, err) != STATUS_OK ||
        repair_find(sql, instance, online, &assessment, &need, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (need != NULL) {
        out->passes = !is_failing(instance->id);
        out->text =
            arena_printf(arena, "needs a replica update%s (%s)", out->passes ? "" : ", which keeps failing", need);
    } else if (assessment.usable < wanted) {
        if (replicas_shortage(sql, instance, online, &shortage, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *why = shortage.reason != NULL ? shortage.reason : assessment.problems;
        out->text = arena_printf(arena, "has %zu of %zu usable replicas. %s", assessment.usable, wanted,
                                 why != NULL ? why : "");
    }
    return STATUS_OK;
}

void repair_register(void)
{
    readiness_check_replicas_with(check_readiness);
}
