/* See report.h. */
#include "report.h"

#include "pending.h"
#include "proto/core/speedup.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/members.h"
#include <stdlib.h>
#include <string.h>

enum { ITEMS_NAMED_MAX = 8 }; /* of one part; the instance's record has all */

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

/* Such as "devices (data, web)". */
static const char *describe_part(enum change_part part, const struct instance *instance, struct arena *arena)
{
    const char *name[PENDING_NAMES_MAX] = {0}, *list = "";
    size_t count = 0;
    pending_names(part, name);
    for (size_t i = 0; i < instance->pending_items.count && part != CHANGE_SIZE; i++) {
        const struct pending_item *item = &instance->pending_items.items[i];
        if (pending_item_is_open(item, part, &instance->expanded) && count++ < ITEMS_NAMED_MAX) {
            list = arena_printf(arena, "%s%s%s", list, count > 1 ? ", " : "", item->name);
        }
    }
    if (count > ITEMS_NAMED_MAX) {
        list = arena_printf(arena, "%s and %zu more", list, count - ITEMS_NAMED_MAX);
    }
    return count > 0 ? arena_printf(arena, "%s (%s)", name[0], list) : name[0];
}

static const char *describe(const struct instance *instance, struct arena *arena)
{
    const uint64_t member = instance->member;
    const char *list = "", *error = instance->pending_error;
    for (unsigned part = CHANGE_LIMITS; part <= CHANGE_SIZE; part <<= 1) {
        const bool is_last = (instance->pending & (CHANGE_SHRINK - 1)) < part << 1;
        if ((instance->pending & part) != 0) {
            const char *separator = is_last ? " and " : ", ";
            list = arena_printf(arena, "%s%s%s", list, str_empty(list) ? "" : separator,
                                describe_part((enum change_part)part, instance, arena));
        }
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
    struct sql_stmt *rows = pending_query_all(sql);
    while (sql_next(rows)) {
        const struct reconcile_item item = {.id = sql_int(rows, 0), .member = (uint64_t)sql_int(rows, 1)};
        const struct sighting sighting = note_sighting(item.id, sql_int(rows, 2));
        reconcile_list_add(owed, item);
        seen = arena_grow(arena, seen, count, sizeof *seen);
        seen[count++] = sighting;
        if (str_empty(sql_text(rows, 3)) &&
            time_mono_ms() - sighting.since_ms < speedup_shorten(JOB_WAIT_AUTOMATIC_MS)) {
            continue;
        }
        struct instance *instance = NULL;
        if (instance_load_id(sql, item.id, arena, &instance, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        conditions = arena_grow(arena, conditions, reported, sizeof *conditions);
        conditions[reported++] = (struct condition){.kind = WARNING_CHANGE_PENDING,
                                                    .object = CONDITION_INSTANCE,
                                                    .project = arena_strdup(arena, sql_text(rows, 4)),
                                                    .name = arena_strdup(arena, sql_text(rows, 5)),
                                                    .member = item.member,
                                                    .cause = describe(instance, arena)};
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    conditions_replace_so_far(WARNING_CHANGE_PENDING, conditions, reported, reported == count);
    last.items = xrealloc(last.items, (count + 1) * sizeof *seen);
    last.count = count;
    if (count > 0) {
        memcpy(last.items, seen, count * sizeof *seen);
    }
    return STATUS_OK;
}
