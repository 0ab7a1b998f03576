/* See shift_plan.h. Pure. */
#include "shift_plan.h"
#include <stdlib.h>

static struct id_change *find_change(struct id_change *table, uint32_t id)
{
    struct id_change *one = NULL;
    HASH_FIND(hh, table, &id, sizeof(id), one);
    return one;
}

static void add_change(struct id_change **table, uint32_t id, uint32_t next)
{
    struct id_change *one = xcalloc(1, sizeof(*one));
    one->id = id;
    one->next = next;
    HASH_ADD(hh, *table, id, sizeof(one->id), one);
}

static void free_table(struct id_change *table)
{
    struct id_change *one = table;
    HASH_CLEAR(hh, table);
    while (one) {
        struct id_change *next = one->hh.next;
        free(one);
        one = next;
    }
}

void shift_plan_free(struct shift_plan *plan)
{
    for (size_t i = 0; i < SHIFT_STEPS; i++) {
        free_table(plan->steps[i][false]);
        free_table(plan->steps[i][true]);
    }
    id_ranges_free(&plan->from);
    id_ranges_free(&plan->to);
}

int shift_plan_note(struct shift_plan *plan, bool group, uint32_t id, const char *name, struct error *err)
{
    struct id_change **table = &plan->steps[0][group];
    if (find_change(*table, id))
        return STATUS_OK;
    if (HASH_COUNT(*table) >= SHIFT_OWNERS_MAX)
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance's files have more than %d different owners",
                         SHIFT_OWNERS_MAX);
    int64_t inside = id_ranges_inside(&plan->from, group, id),
            next = inside < 0 ? -1 : id_ranges_outside(&plan->to, group, inside);
    if (next < 0 && plan->to.count && id_ranges_inside(&plan->to, group, id) >= 0)
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The instance's file \"%.200s\" belongs to %s %lld, which is outside the new UID/GID map",
                         name, group ? "group" : "user", (long long)(inside < 0 ? id : inside));
    add_change(table, id, next < 0 ? id : (uint32_t)next); /* an ID that the container does not map is left unchanged */
    return STATUS_OK;
}

static bool changes_id(struct id_change *table, uint32_t id)
{
    const struct id_change *one = find_change(table, id);
    return one && one->next != one->id;
}

/* Returns an ID of the container that no file has or will get, searching downwards from `at`, or -1. */
static int64_t find_spare_id(struct id_change *before, struct id_change *after, int64_t first, int64_t *at)
{
    while (*at >= first && (find_change(before, (uint32_t)*at) || find_change(after, (uint32_t)*at)))
        --*at;
    return *at >= first ? (*at)-- : -1;
}

/* Returns the largest UID or GID range, from which spare IDs are taken. */
static struct id_range largest_range(const struct id_ranges *set, bool group)
{
    struct id_range found = {0};
    for (size_t i = 0; i < set->count; i++)
        if (set->items[i].group == group && set->items[i].size > found.size)
            found = set->items[i];
    return found;
}

static int split_into_steps(struct shift_plan *plan, bool group, struct error *err)
{
    struct id_change **first = &plan->steps[0][group], **second = &plan->steps[1][group], *one, *after = NULL;
    struct id_range range = largest_range(plan->to.count ? &plan->to : &plan->from, group);
    int64_t at = range.host + range.size - 1, between = 0;
    for (one = *first; one; one = one->hh.next)
        if (!find_change(after, one->next))
            add_change(&after, one->next, 0);
    for (one = *first; one && between >= 0; one = one->hh.next) {
        if (one->next == one->id)
            continue;
        between = find_spare_id(*first, after, range.host, &at);
        if (between >= 0) {
            add_change(second, (uint32_t)between, one->next);
            one->next = (uint32_t)between;
        }
    }
    free_table(after);
    return between < 0 ? error_set(err, STATUS_FAILED_PRECONDITION,
                                   "The new UID/GID map has too few IDs for the owners of the instance's files")
                       : STATUS_OK;
}

int shift_plan_finish(struct shift_plan *plan, struct error *err)
{
    for (int group = 0; group < 2; group++) {
        bool meet = false;
        for (const struct id_change *one = plan->steps[0][group]; one && !meet; one = one->hh.next)
            meet = one->next != one->id && changes_id(plan->steps[0][group], one->next);
        if (meet && split_into_steps(plan, group, err))
            return err->code;
    }
    return STATUS_OK;
}

uint32_t shift_plan_next(const struct shift_plan *plan, bool group, uint32_t id)
{
    const struct id_change *one = find_change(plan->steps[plan->step][group], id);
    return one ? one->next : id;
}

/* ---- on disk ---- */

static json_t *table_json(const struct id_change *table)
{
    json_t *list = json_array();
    for (const struct id_change *one = table; one; one = one->hh.next)
        if (one->next != one->id)
            json_array_append_new(list, json_pack("[I, I]", (json_int_t)one->id, (json_int_t)one->next));
    return list;
}

json_t *shift_plan_json(const struct shift_plan *plan)
{
    json_t *steps = json_array();
    for (size_t i = 0; i < SHIFT_STEPS; i++)
        json_array_append_new(steps,
                              json_pack("[o, o]", table_json(plan->steps[i][false]), table_json(plan->steps[i][true])));
    return json_pack("{s:I, s:o, s:o}", "step", (json_int_t)plan->step, "steps", steps, "to",
                     id_ranges_json(&plan->to));
}

int shift_plan_read(const json_t *json, struct shift_plan *plan, struct error *err)
{
    const json_t *steps = json_object_get(json, "steps");
    *plan = (struct shift_plan){.step = (size_t)json_integer_value(json_object_get(json, "step"))};
    if (plan->step >= SHIFT_STEPS || json_array_size(steps) != SHIFT_STEPS)
        return error_set(err, STATUS_DATA_LOSS, "The plan for remapping the instance's files is damaged");
    for (size_t i = 0; i < (size_t)SHIFT_STEPS * 2; i++) {
        const json_t *list = json_array_get(json_array_get(steps, i / 2), i % 2), *pair;
        size_t k;
        json_array_foreach(list, k, pair)
        {
            add_change(&plan->steps[i / 2][i % 2], (uint32_t)json_integer_value(json_array_get(pair, 0)),
                       (uint32_t)json_integer_value(json_array_get(pair, 1)));
        }
    }
    return id_ranges_read(json_object_get(json, "to"), &plan->to, err);
}
