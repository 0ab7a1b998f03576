/* See space_checks.h. Sizes and times are rounded, because each change of a cause is a write. */
#include "space_checks.h"

#include "server/agent/storage/pool_space.h"
#include "server/cluster/members.h"
#include "server/core/base/advice.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/keys/project_name.h"
#include "server/model/storage/pool_fill.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/placement/candidates.h"
#include "server/services/pools/usage.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    NAMED_MAX = 3,
    MINOR_DIVISOR = 100, /* of the largest user: a smaller one is not worth naming */
    FINGERPRINT_SHORT = 12,
    GIB_BYTES = 1 << 30,
};

void space_add_forecast(const struct pool_usage *pool, struct condition *condition, struct arena *arena)
{
    if (pool->full_in_s <= 0 || condition->escalation > 0) {
        return;
    }
    const char *time = pool_fill_time_text(pool->full_in_s, arena);
    if (condition->cause != NULL) {
        condition->cause =
            arena_printf(arena, "%s At its recent growth, it will be full in %s.", condition->cause, time);
    } else if (pool->full_in_s < POOL_FILLING_S) {
        condition->kind = WARNING_POOL_FILLING;
        condition->cause = arena_printf(
            arena, "The storage pool %s is filling up. At its recent growth, it will be full in %s.", pool->pool, time);
    }
}

/* ---- the largest users ---- */

/* An instance, volume, replica or image with its snapshots. */
struct owner {
    const Covey__V1__PoolUser *user;             /* any of its parts; the one that is no snapshot, if there is one */
    const Covey__V1__PoolUser *largest_snapshot; /* or NULL */
    int64_t own_bytes, bytes;
    size_t snapshots;
};

static int compare_owners(const Covey__V1__PoolUser *a, const Covey__V1__PoolUser *b)
{
    int order = strcmp(a->project, b->project);
    order = order != 0 ? order : strcmp(a->name, b->name);
    order = order != 0 ? order : a->custom - b->custom;
    return order != 0 ? order : (int)str_eq(a->type, "replica") - (int)str_eq(b->type, "replica");
}

static int by_owner(const void *a, const void *b)
{
    return compare_owners(*(Covey__V1__PoolUser *const *)a, *(Covey__V1__PoolUser *const *)b);
}

static int largest_first(const void *left, const void *right)
{
    const struct owner *a = left, *b = right;
    return a->bytes != b->bytes ? (a->bytes < b->bytes) - (a->bytes > b->bytes) : compare_owners(a->user, b->user);
}

/* Parts that share their data take at least as much as the largest of them. */
static struct owner add_up(Covey__V1__PoolUser *const *users, size_t count)
{
    struct owner owner = {.user = users[0]};
    int64_t shared_bytes = 0;
    for (size_t i = 0; i < count; i++) {
        const Covey__V1__PoolUser *user = users[i];
        const int64_t bytes = MAX(user->bytes, 0);
        shared_bytes = user->shared ? MAX(shared_bytes, bytes) : shared_bytes;
        owner.bytes += user->shared ? 0 : bytes;
        if (str_empty(user->snapshot)) {
            owner.user = str_empty(owner.user->snapshot) && !owner.user->shared ? owner.user : user;
            owner.own_bytes = MAX(owner.own_bytes, bytes);
            continue;
        }
        owner.snapshots++;
        if (owner.largest_snapshot == NULL || bytes > owner.largest_snapshot->bytes) {
            owner.largest_snapshot = user;
        }
    }
    owner.bytes = MAX(owner.bytes, shared_bytes);
    return owner;
}

/* No user has to free these (docs/design/space.md). */
static bool is_hidden(const Covey__V1__PoolUser *user)
{
    return str_eq(user->type, "replica-base") || str_eq(user->type, "backup-base");
}

static size_t list_owners(const Covey__V1__MemberPoolUsage *usage, struct owner **out, struct arena *arena)
{
    size_t count = 0, user_count = 0;
    Covey__V1__PoolUser **users = (Covey__V1__PoolUser **)arena_alloc(arena, (usage->n_users + 1) * sizeof(void *));
    *out = arena_alloc(arena, (usage->n_users + 1) * sizeof **out);
    for (size_t i = 0; i < usage->n_users; i++) {
        if (!is_hidden(usage->users[i])) {
            users[user_count++] = usage->users[i];
        }
    }
    qsort((void *)users, user_count, sizeof(void *), by_owner);
    for (size_t first = 0, end = 0; first < user_count; first = end) {
        while (end < user_count && compare_owners(users[first], users[end]) == 0) {
            end++;
        }
        (*out)[count++] = add_up(users + first, end - first);
    }
    qsort(*out, count, sizeof **out, largest_first);
    return count;
}

static const char *describe_owner(const struct owner *owner, struct arena *arena)
{
    const Covey__V1__PoolUser *user = owner->user;
    const char *size = pool_fill_size_text(owner->bytes, arena);
    if (str_eq(user->type, "image")) {
        return arena_printf(arena, "image %.*s (%s)", FINGERPRINT_SHORT, user->name, size);
    }
    if (str_eq(user->type, "other")) {
        return arena_printf(arena, "the unknown volume %s (%s)", user->name, size);
    }
    const bool in_default = str_eq(user->project, "default");
    const char *role = str_eq(user->type, "replica") ? "the replica of " : "";
    const char *snapshots = owner->snapshots == 0 ? ""
                                                  : arena_printf(arena, " with %zu snapshot%s", owner->snapshots,
                                                                 owner->snapshots == 1 ? "" : "s");
    return arena_printf(arena, "%s%s %s%s%s (%s%s)", str_eq(user->type, "lost-copy") ? "the leftover " : role,
                        user->custom ? "volume" : "instance", in_default ? "" : user->project, in_default ? "" : "/",
                        user->name, size, snapshots);
}

static const char *describe_users(const struct pool_usage *pool, const Covey__V1__MemberPoolUsage *usage,
                                  const struct owner *owners, size_t count, struct arena *arena)
{
    struct buf text = {0};
    size_t named = 0, unknown = 0;
    uint64_t listed_bytes = 0;
    while (named < MIN(count, NAMED_MAX) && owners[named].bytes > owners[0].bytes / MINOR_DIVISOR) {
        named++;
    }
    for (size_t i = 0; i < named; i++) {
        const char *first = named == 1 ? " Its largest user is " : " Its largest users are ";
        const char *separator = i + 1 == named ? " and " : ", ";
        buf_printf(&text, "%s%s%s", i == 0 ? first : separator, describe_owner(&owners[i], arena),
                   i + 1 == named ? "." : "");
    }
    for (size_t i = 0; i < usage->n_users; i++) {
        unknown += usage->users[i]->bytes < 0;
        listed_bytes += (uint64_t)MAX(usage->users[i]->bytes, 0);
    }
    if (unknown > 0) {
        buf_puts(&text, named > 0 ? " Some sizes are not known." : " The sizes of its volumes are not known.");
    } else if (usage->n_users == 0 && pool->used > 0) {
        buf_puts(&text, " It has no volumes, so other data on the same storage takes the space.");
    } else if (listed_bytes < pool->used / 2) {
        buf_printf(&text, " Its volumes take only %s; the rest is other data on the same storage.",
                   pool_fill_size_text((int64_t)listed_bytes, arena));
    }
    const char *copy = arena_strdup(arena, text.len > 0 ? text.data : "");
    buf_free(&text);
    return copy;
}

/* ---- advice ---- */

/* Both are "" or sentences, each followed by a space. */
struct remedy {
    const char *harmless, *destructive;
};

const char *space_deletion_command(const char *pool, const Covey__V1__PoolUser *user, const char *target,
                                   struct arena *arena)
{
    const char *name =
        str_empty(user->snapshot) ? user->name : arena_printf(arena, "%s/%s", user->name, user->snapshot);
    const char *project = project_option(user->project, arena);
    return user->custom ? arena_printf(arena, "\"covey storage volume delete %s %s%s%s\"", advice_word(pool, arena),
                                       advice_word(name, arena), target, project)
                        : arena_printf(arena, "\"covey delete %s%s\"", advice_word(name, arena), project);
}

struct move_question {
    const Covey__V1__PoolUser *user;
    struct placement_query query;
    struct arena *arena;
};

static int decide_move(struct sql *sql, void *ud, struct error *err)
{
    struct move_question *in = ud;
    struct instance *instance = NULL;
    if (instance_load(sql, in->user->project, in->user->name, in->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->query = (struct placement_query){.reason = REASON_RELOCATION,
                                         .project = instance->project_id,
                                         .instance = instance->id,
                                         .leaves = instance->member,
                                         .moves_from = instance->member,
                                         .group = settings_get(&instance->own.config, "volatile.cluster.group"),
                                         .type = instance->type,
                                         .architecture = architecture_name((int)instance->architecture),
                                         .config = &instance->expanded.config,
                                         .devices = &instance->expanded.devices,
                                         .online = in->query.online};
    if (placement_load(sql, &in->query, in->arena, err) != STATUS_OK ||
        instance_avoid_namesakes(sql, instance, &in->query, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    placement_decide(&in->query);
    return STATUS_OK;
}

/* Returns the first member that placement accepts without a reservation, and on which the pool stays below the
 * threshold with the instance; or NULL. The member that placement prefers would change too often. */
static const char *find_space(const struct survey *survey, const struct pool_usage *full, const struct owner *owner,
                              struct arena *arena)
{
    struct move_question question = {.user = owner->user, .arena = arena};
    if (full->shared || !str_eq(owner->user->type, "instance")) {
        return NULL;
    }
    online_members(&question.query.online, arena);
    if (daemon_read(the_daemon, DB_LOCAL, decide_move, &question, NULL, ERROR_IGNORED) != STATUS_OK) {
        return NULL; /* the general advice remains */
    }
    for (size_t i = 0; i < survey->pool_count; i++) {
        const struct pool_usage *pool = &survey->pools[i];
        const struct placement_member *member = placement_member_of(&question.query, pool->member_id);
        if (member != NULL && member->verdict < VERDICT_REFUSED && fit_rank(&member->fit) == 0 &&
            pool->failure == NULL && str_eq(pool->pool, full->pool) &&
            owner->bytes <= pool_fill_space_for_copy(pool->used, pool->total) &&
            pool_fill_percent(pool->used + (uint64_t)owner->bytes, pool->total) < POOL_FULL_PERCENT) {
            return pool->member;
        }
    }
    return NULL;
}

static struct remedy choose_remedy(const struct survey *survey, const struct pool_usage *pool,
                                   const struct owner *owner, struct arena *arena)
{
    const char *other = find_space(survey, pool, owner, arena);
    const Covey__V1__PoolUser *user = owner->user;
    const bool is_clustered = daemon_clustered(the_daemon);
    const char *target = is_clustered && !pool->shared ? arena_printf(arena, " --target %s", pool->member) : "";
    const char *name = advice_word(user->name, arena), *project = project_option(user->project, arena);
    struct remedy remedy = {"", ""};
    if (str_eq(user->type, "lost-copy")) {
        remedy.destructive = arena_printf(arena, "If you need nothing more from %s, run %s. ", user->name,
                                          space_deletion_command(pool->pool, user, target, arena));
    } else if (str_eq(user->type, "replica")) {
        remedy.destructive =
            user->custom ? ""
                         : arena_printf(arena,
                                        "\"covey config set %s " REPLICA_MEMBERS "=0%s\" deletes all replicas of %s, "
                                        "which then cannot fail over. ",
                                        name, project, user->name);
    } else if (owner->largest_snapshot != NULL && owner->bytes > 2 * owner->own_bytes) {
        remedy.destructive =
            arena_printf(arena, "Snapshots hold most of the data of %s, and %s deletes the largest. ", user->name,
                         space_deletion_command(pool->pool, owner->largest_snapshot, target, arena));
    } else if (other != NULL) {
        remedy.harmless = arena_printf(arena,
                                       "%s has space for %s: \"covey move %s --target %s --stateless%s\" moves it "
                                       "there, and restarts it if it is running. ",
                                       other, user->name, name, other, project);
    }
    return remedy;
}

/* Each part of the remedy goes before the general advice of its sort. */
static const char *extend_fix(const struct pool_usage *pool, const struct condition *condition, struct remedy remedy,
                              struct arena *arena)
{
    const char *fix = condition->fix != NULL
                          ? condition->fix
                          : condition_default_fix(condition->kind, condition_url(condition, arena),
                                                  daemon_clustered(the_daemon) ? pool->member : "", "", arena);
    const char *last_resort = strstr(fix, CONDITION_LAST_RESORT);
    if (last_resort == NULL) {
        return fix;
    }
    return arena_printf(arena, "%.*s%s" CONDITION_LAST_RESORT "%s%s", (int)(last_resort - fix), fix, remedy.harmless,
                        remedy.destructive, last_resort + strlen(CONDITION_LAST_RESORT));
}

struct shortage {
    struct condition *condition;
    const struct survey *survey;
    const struct pool_usage *pool;
    char *cause, *fix; /* the results, or NULL */
};

static bool has_hidden_copies(const Covey__V1__MemberPoolUsage *usage)
{
    bool found = false;
    for (size_t i = 0; i < usage->n_users; i++) {
        found = found || is_hidden(usage->users[i]);
    }
    return found;
}

static void explain(void *ud, size_t index, struct arena *arena)
{
    struct shortage *shortage = (struct shortage *)ud + index;
    const struct pool_usage *pool = shortage->pool;
    const struct pool_usage_query query = {.pool = pool->pool, .member = pool->member_id, .only_users = true};
    Covey__V1__StoragePoolUsage *usage = NULL;
    struct owner *owners = NULL;
    if (pool_usage_read(&query, arena, &usage, ERROR_IGNORED) != STATUS_OK || usage->n_members != 1) {
        return; /* the condition is still true without the names */
    }
    const size_t count = list_owners(usage->members[0], &owners, arena);
    shortage->cause =
        xasprintf("%s%s", shortage->condition->cause, describe_users(pool, usage->members[0], owners, count, arena));
    struct remedy remedy = {"", ""};
    if (count > 0 && owners[0].bytes > 0) {
        remedy = choose_remedy(shortage->survey, pool, &owners[0], arena);
    }
    if (shortage->condition->kind == WARNING_POOL_FULL && has_hidden_copies(usage->members[0])) {
        remedy.harmless = arena_printf(arena,
                                       "%sDeleted files stay in covey's hidden copies for about two minutes, so wait "
                                       "for their space before you delete more. ",
                                       remedy.harmless);
    }
    if (!str_empty(remedy.harmless) || !str_empty(remedy.destructive)) {
        shortage->fix = xstrdup(extend_fix(pool, shortage->condition, remedy, arena));
    }
}

static const struct pool_usage *pool_of(const struct survey *survey, const struct condition *condition)
{
    for (size_t i = 0; i < survey->pool_count; i++) {
        const struct pool_usage *pool = &survey->pools[i];
        if (pool->failure == NULL && str_eq(pool->pool, condition->name) &&
            (condition->member == 0 || condition->member == pool->member_id)) {
            return pool;
        }
    }
    return NULL;
}

void space_name_largest_users(struct findings *findings, const struct survey *survey)
{
    struct shortage *shortages = arena_alloc(findings->arena, (findings->count + 1) * sizeof *shortages);
    size_t count = 0;
    for (size_t i = 0; i < findings->count; i++) {
        struct condition *condition = &findings->list[i];
        const bool is_short = condition->kind == WARNING_POOL_FULL || condition->kind == WARNING_POOL_FILLING;
        const struct pool_usage *pool = is_short ? pool_of(survey, condition) : NULL;
        if (pool != NULL) {
            shortages[count++] = (struct shortage){.condition = condition, .survey = survey, .pool = pool};
        }
    }
    members_each(count, explain, shortages);
    for (size_t i = 0; i < count; i++) {
        struct condition *condition = shortages[i].condition;
        condition->cause =
            shortages[i].cause != NULL ? arena_strdup(findings->arena, shortages[i].cause) : condition->cause;
        condition->fix = shortages[i].fix != NULL ? arena_strdup(findings->arena, shortages[i].fix) : condition->fix;
        free(shortages[i].cause);
        free(shortages[i].fix);
    }
}

/* ---- loop files ---- */

void check_loop_files(struct findings *findings)
{
    struct arena *arena = findings->arena;
    struct loop_shortage *loops = NULL;
    const size_t count = pool_space_find_short_loops(the_daemon->host, arena, &loops);
    for (size_t i = 0; i < count; i++) {
        const struct loop_shortage *loop = &loops[i];
        const char *cause = arena_printf(
            arena,
            "The loop file of storage pool %s can grow to %s, but the host's disk lacks about %s for its loop files. "
            "Writes in the pool will fail when that disk is full, although the pool shows free space.",
            loop->pool, pool_fill_size_text(loop->size_bytes, arena),
            pool_fill_size_text((loop->missing_bytes + GIB_BYTES - 1) / GIB_BYTES * GIB_BYTES, arena));
        const char *fix = arena_printf(arena,
                                       "Free space on the file system of %s, or enlarge it. A pool cannot shrink, so "
                                       "otherwise move its instances and volumes to another pool, and delete it.",
                                       loop->path);
        findings_add(findings, (struct condition){.kind = WARNING_LOOP_FILE,
                                                  .object = CONDITION_POOL,
                                                  .name = loop->pool,
                                                  .cause = cause,
                                                  .fix = fix,
                                                  .escalation = loop->available_bytes < GIB_BYTES});
    }
}
