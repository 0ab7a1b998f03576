/* See hung_targets.h. A member shares one test write among all who ask, and reports it as overdue from its eighth
 * second. An unbroken series of such answers is therefore about one write. */
#include "hung_targets.h"

#include "covey/internal/v1/probes.call.h"
#include "proto/core/cleanup.h"
#include "proto/core/speedup.h"
#include "send_turn.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/agents.h"
#include "server/core/base/background_task.h"
#include "server/model/culprits.h"
#include "server/services/pools/pools.h"

#include <stdlib.h>

enum {
    PROBE_GAP_MS = 2000,    /* also before the first probe, so that brief updates cost none */
    WORKING_GAP_MS = 5000,  /* after all pools have answered */
    ANSWER_MS = 1000,       /* the test write outlasts the call */
    OVERDUE_MS = 22 * 1000, /* makes the 30 s of server/agent/storage/pool_failure.c; a busy disk answers sooner */
    PUBLISH_MS = 1000,
};

enum answer { ANSWER_NONE, ANSWER_PROMPT, ANSWER_OVERDUE };

struct probe {
    uint64_t member;
    int64_t pool;
    struct arena *arena;
    Covey__Internal__V1__PoolSpec *spec;
};

static int read_spec(struct sql *sql, void *ud, struct error *err)
{
    struct probe *probe = ud;
    return pool_spec_of(sql, probe->pool, probe->member, &probe->spec, probe->arena, err);
}

static enum answer ask(struct probe *probe)
{
    Covey__Internal__V1__PoolProbe *result = NULL;
    if (daemon_read(the_daemon, DB_LOCAL, read_spec, probe, NULL, ERROR_IGNORED) != STATUS_OK ||
        pool_probe_agent_probe_pool(to_agent_as_leader(probe->member, probe->arena, ANSWER_MS), probe->spec, &result,
                                    ERROR_IGNORED) != STATUS_OK) {
        return ANSWER_NONE;
    }
    return !result->is_examined && !str_empty(result->failure) ? ANSWER_OVERDUE : ANSWER_PROMPT;
}

/* Index 0 is the root; the volumes follow. */
static int64_t pool_at(const struct hung_targets *watch, size_t index)
{
    return index == 0 ? watch->instance->pool_id : watch->volumes->items[index - 1].volume->pool_id;
}

static bool is_first_in_pool(const struct hung_targets *watch, size_t index)
{
    for (size_t i = 0; i < index; i++) {
        if (pool_at(watch, i) == pool_at(watch, index)) {
            return false;
        }
    }
    return true;
}

/* With ANSWER_OVERDUE, `probe` has that pool. */
static enum answer ask_all(const struct hung_targets *watch, struct probe *probe)
{
    enum answer worst = ANSWER_PROMPT;
    for (size_t i = 0; i <= watch->volumes->count && worst != ANSWER_OVERDUE; i++) {
        probe->pool = pool_at(watch, i);
        const enum answer answer = is_first_in_pool(watch, i) ? ask(probe) : ANSWER_PROMPT;
        if (answer != ANSWER_PROMPT) {
            worst = answer;
        }
    }
    return worst;
}

/* The condition keeps the next updates away. The leader's own probes then complete it, and end it. */
static void abandon(struct hung_targets *watch, const char *pool)
{
    struct arena *arena = op_arena(watch->volumes->op);
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, watch->watched);
    const char *name = member != NULL ? member->name : "a removed member";
    watch->abandoned[watch->abandoned_count++] = watch->watched;
    watch->targets->left_out = arena_printf(arena, "%s: its storage pool \"%s\" hangs", name, pool);
    watch->targets->left_out_culprit = culprit_pool(pool, name, arena);
    view_unref(view);
    log_warn("replicas.abandoned", "instance=%s text=\"%s\"", watch->instance->name, watch->targets->left_out);
    condition_set(&(struct condition){.kind = WARNING_POOL_UNWRITABLE,
                                      .object = CONDITION_POOL,
                                      .name = pool,
                                      .member = watch->watched,
                                      .by_leader = true,
                                      .cause = "A test write gets no answer."});
    background_tasks_wait("conditions", PUBLISH_MS, ERROR_IGNORED); /* at worst, the next update is abandoned too */
    placement_doubt_pools();
}

static void examine(struct hung_targets *watch)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct probe probe = {.member = watch->watched, .arena = &arena};
    const enum answer answer = ask_all(watch, &probe);
    const int64_t now_ms = time_mono_ms();
    watch->next_probe_ms = now_ms + (answer == ANSWER_PROMPT ? WORKING_GAP_MS : PROBE_GAP_MS);
    if (answer != ANSWER_OVERDUE) {
        watch->silent_pool = 0;
    } else if (watch->silent_pool != probe.pool) {
        watch->silent_pool = probe.pool;
        watch->silent_since_ms = now_ms;
    } else if (now_ms - watch->silent_since_ms >= speedup_shorten(OVERDUE_MS)) {
        abandon(watch, probe.spec->name);
    }
}

bool hung_targets_contain(const struct hung_targets *watch, uint64_t member)
{
    return members_contain(watch->abandoned, watch->abandoned_count, member);
}

void hung_targets_adopt(struct hung_targets *watch, const struct hung_targets *branch, uint64_t member)
{
    struct arena *arena = op_arena(watch->volumes->op);
    if (hung_targets_contain(branch, member) && !hung_targets_contain(watch, member)) {
        watch->abandoned[watch->abandoned_count++] = member;
        watch->targets->left_out = arena_strdup(arena, branch->targets->left_out);
        watch->targets->left_out_culprit = arena_strdup(arena, branch->targets->left_out_culprit);
    }
}

static int check_member(void *ud, uint64_t member, struct error *err)
{
    struct hung_targets *watch = ud;
    if (!members_contain(watch->targets->members, watch->targets->count, member)) {
        return STATUS_OK;
    }
    if (member != watch->watched) {
        watch->watched = member;
        watch->silent_pool = 0;
        watch->next_probe_ms = time_mono_ms() + PROBE_GAP_MS;
    }
    if (!hung_targets_contain(watch, member) && time_mono_ms() >= watch->next_probe_ms) {
        examine(watch);
    }
    return hung_targets_contain(watch, member) ? error_set(err, STATUS_FAILED_PRECONDITION, "The storage pool hangs")
                                               : STATUS_OK;
}

void hung_targets_watch(struct hung_targets *watch)
{
    watch->guard = (struct route_guard){.check = check_member, .ud = watch};
    route_guard_set(&watch->guard);
}

void hung_targets_unwatch(void)
{
    route_guard_set(NULL);
}

/* ---- removals; one that waited for a hung pool would keep a thread, and all later volumes, after each update ---- */

struct removal {
    char *uuid;
    uint64_t members[REPLICAS_MAX + 1];
    size_t count;
};

static void free_removal(struct removal *removal)
{
    free(removal->uuid);
    free(removal);
}

static void *remove_main(void *ud)
{
    struct removal *removal = ud;
    for (size_t i = 0; i < removal->count; i++) {
        copies_remove_on(removal->uuid, removal->members[i]);
    }
    free_removal(removal);
    return NULL;
}

void hung_targets_remove_copies(const struct hung_targets *watch)
{
    const struct replica_targets *targets = watch->targets;
    struct removal *removal = xcalloc(1, sizeof *removal);
    removal->uuid = xstrdup(instance_uuid(watch->instance));
    for (size_t i = 0; i < targets->count; i++) {
        const uint64_t member = targets->members[i];
        if (!hung_targets_contain(watch, member) && !replica_transfer_runs(removal->uuid, member)) {
            removal->members[removal->count++] = member;
        }
    }
    if (removal->count == targets->count && targets->left_out == NULL && !targets->avoids_broken_pool) {
        copies_remove_later(removal->uuid);
        free_removal(removal);
        return;
    }
    removal->members[removal->count++] = watch->instance->member;
    if (!background_pause(0) || background_start("copy", remove_main, removal) != 0) {
        free_removal(removal); /* the reconciler of this or the next leader removes them */
    }
}
