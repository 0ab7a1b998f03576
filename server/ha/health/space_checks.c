/* See space_checks.h. Sizes and times are rounded, because each change of a cause is a write. */
#include "space_checks.h"

#include "server/agent/storage/pool_space.h"
#include "server/cluster/members.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/advice.h"
#include "server/model/storage/pool_fill.h"
#include "server/services/instances/admission/move_check.h"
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

Advice *space_deletion_action(const char *pool, const Covey__V1__PoolUser *user, const char *target,
                              struct arena *arena)
{
    const char *snapshot = str_empty(user->snapshot) ? NULL : user->snapshot;
    return user->custom ? ACTION(arena, VOLUME_DELETE, .project = user->project, .pool = pool, .volume = user->name,
                                 .name = snapshot, .member = target)
                        : ACTION(arena, DELETE, .project = user->project, .instance = user->name, .name = snapshot);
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
    return move_check_decide(sql, instance, &in->query, in->arena, err);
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

    if (daemon_read(the_daemon, DB_LOCAL, decide_move, &question, NULL, ERROR_IGNORED) != STATUS_OK) {
        return NULL; /* the general advice remains */
    }
    for (size_t i = 0; i < survey->pool_count; i++) {
        const struct pool_usage *pool = &survey->pools[i];
        const struct placement_member *member = placement_member_of(&question.query, pool->member_id);
        if (move_check_accepts(member) && pool->failure == NULL && str_eq(pool->pool, full->pool) &&
            owner->bytes <= pool_fill_space_for_copy(pool->used, pool->total) &&
            pool_fill_percent(pool->used + (uint64_t)owner->bytes, pool->total) < POOL_FULL_PERCENT) {
            return pool->member;
        }
    }
    return NULL;
}

/* Returns NULL if there is none. */
static Advice *choose_remedy(const struct survey *survey, const struct pool_usage *pool, const struct owner *owner,
                             struct arena *arena)
{
    const Covey__V1__PoolUser *user = owner->user;
    const char *target = daemon_clustered(the_daemon) && !pool->shared ? pool->member : NULL;
    if (str_eq(user->type, "lost-copy")) {
        return last_resort(arena, "If you need nothing more from %s, run %p.", user->name,
                           space_deletion_action(pool->pool, user, target, arena));
    }
    if (str_eq(user->type, "replica")) {
        const Advice *action = ACTION(arena, CONFIG_SET, .project = user->project, .instance = user->name,
                                      .config = {{REPLICA_MEMBERS, "0"}});
        return user->custom ? NULL
                            : last_resort(arena, "%p deletes all replicas of %s, which then cannot fail over.", action,
                                          user->name);
    }
    if (owner->largest_snapshot != NULL && owner->bytes > 2 * owner->own_bytes) {
        return last_resort(arena, "Snapshots hold most of the data of %s, and %p deletes the largest.", user->name,
                           space_deletion_action(pool->pool, owner->largest_snapshot, target, arena));
    }
    const char *other = find_space(survey, pool, owner, arena);
    if (other == NULL) {
        return NULL;
    }
    return advise(
        arena, "%s has space for %s: %p moves it there, and restarts it if it is running.", other, user->name,
        ACTION(arena, MOVE, .project = user->project, .instance = user->name, .member = other, .flags = "stateless"));
}

/* The remedy's last resort goes before the general one. A pool without that, such as one on NFS, gets no remedy. */
static Advice *extend_advice(const struct pool_usage *pool, const struct condition *condition, const Advice *remedy,
                             struct arena *arena)
{
    Advice *general = condition->advice != NULL
                          ? condition->advice
                          : condition_default_advice(condition->kind, condition_url(condition, arena),
                                                     daemon_clustered(the_daemon) ? pool->member : "", "", arena);
    if (str_empty(general->last_resort)) {
        return general;
    }
    return advise(arena, "%p %p %p", advice_first_part(general, arena), remedy, advice_last_part(general, arena));
}

struct shortage {
    struct condition *condition;
    const struct survey *survey;
    const struct pool_usage *pool;
    char *cause; /* the results, or NULL */
    ProtobufCBinaryData advice;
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
    Advice *remedy = NULL;
    if (count > 0 && owners[0].bytes > 0) {
        remedy = choose_remedy(shortage->survey, pool, &owners[0], arena);
    }
    if (shortage->condition->kind == WARNING_POOL_FULL && has_hidden_copies(usage->members[0])) {
        remedy = advise(arena,
                        "%p Deleted files stay in covey's hidden copies for about two minutes, so wait for their space "
                        "before you delete more.",
                        remedy);
    }
    if (remedy != NULL) { /* the arena ends with this call */
        const ProtobufCBinaryData packed = advice_pack(extend_advice(pool, shortage->condition, remedy, arena), arena);
        shortage->advice = (ProtobufCBinaryData){packed.len, memcpy(xmalloc(packed.len), packed.data, packed.len)};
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
        condition->advice =
            shortages[i].advice.len > 0 ? advice_unpack(shortages[i].advice, findings->arena) : condition->advice;
        free(shortages[i].cause);
        free(shortages[i].advice.data);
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
        Advice *advice = advise(arena,
                                "Free space on the file system of %s, or enlarge it. A pool cannot shrink, so "
                                "otherwise move its instances and volumes to another pool, and delete it.",
                                loop->path);
        findings_add(findings, (struct condition){.kind = WARNING_LOOP_FILE,
                                                  .object = CONDITION_POOL,
                                                  .name = loop->pool,
                                                  .cause = cause,
                                                  .advice = advice,
                                                  .escalation = loop->available_bytes < GIB_BYTES});
    }
}
