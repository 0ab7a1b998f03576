/* See report.h. */
#include "report.h"

#include "pending.h"
#include "proto/core/speedup.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/members.h"
#include "server/core/base/features.h"
#include <stdlib.h>
#include <string.h>

struct sighting {
    int64_t instance, generation;
    int64_t since_ms;
};

static struct {
    struct sighting *items; /* sorted by instance */
    size_t count;
} last;

static int by_instance(const void *a, const void *b)
{
    const int64_t x = ((const struct sighting *)a)->instance, y = ((const struct sighting *)b)->instance;
    return (x > y) - (x < y);
}

static struct sighting note_sighting(int64_t instance, int64_t generation)
{
    const struct sighting now = {instance, generation, time_mono_ms()};
    const struct sighting *before =
        last.count > 0 ? bsearch(&now, last.items, last.count, sizeof now, by_instance) : NULL;
    return before != NULL && before->generation == generation ? *before : now;
}

static const char *describe(unsigned parts, const char *error, uint64_t member, struct arena *arena)
{
    const char *names[PENDING_NAMES_MAX], *list = "";
    const size_t count = pending_names(parts, names);
    for (size_t i = 0; i < count; i++) {
        list = i == 0 ? names[i] : arena_printf(arena, "%s%s%s", list, i + 1 < count ? ", " : " and ", names[i]);
    }
    if (!member_online(the_daemon, member)) {
        error = "Its cluster member is offline";
    } else if (str_empty(error)) {
        error = "The instance is busy, or its cluster member has not applied the change";
    }
    return arena_printf(arena, "A change of its %s is not in effect: %s", list, error);
}

int apply__find_and_report(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    struct arena *arena = owed->arena;
    struct sighting *seen = NULL;
    struct condition *conditions = NULL;
    size_t count = 0, reported = 0;
    bool has_table = false;
    if (feature_check(sql, FEATURE_PENDING_CHANGES, &has_table, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows = pending_query_all(sql, has_table);
    while (sql_next(rows)) {
        const struct reconcile_item item = {.id = sql_int(rows, 0), .member = (uint64_t)sql_int(rows, 1)};
        const struct sighting sighting = note_sighting(item.id, sql_int(rows, 2));
        reconcile_list_add(owed, item);
        seen = arena_grow(arena, seen, count, sizeof *seen);
        seen[count++] = sighting;
        if (str_empty(sql_text(rows, 4)) &&
            time_mono_ms() - sighting.since_ms < speedup_shorten(JOB_WAIT_AUTOMATIC_MS)) {
            continue;
        }
        const unsigned parts = has_table ? (unsigned)sql_int(rows, 3) : pending_mark_parts(sql_text(rows, 3));
        conditions = arena_grow(arena, conditions, reported, sizeof *conditions);
        conditions[reported++] = (struct condition){.kind = WARNING_CHANGE_PENDING,
                                                    .object = CONDITION_INSTANCE,
                                                    .project = arena_strdup(arena, sql_text(rows, 5)),
                                                    .name = arena_strdup(arena, sql_text(rows, 6)),
                                                    .member = item.member,
                                                    .cause = describe(parts, sql_text(rows, 4), item.member, arena)};
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    conditions_replace(WARNING_CHANGE_PENDING, true, conditions, reported);
    last.items = xrealloc(last.items, (count + 1) * sizeof *seen);
    last.count = count;
    if (count > 0) {
        memcpy(last.items, seen, count * sizeof *seen);
    }
    return STATUS_OK;
}
