/* See items.h. */
#include "items.h"

#include "host_spec.h"
#include "server/model/instances/limit_groups.h"
#include "server/services/volumes/bindings.h"
#include <string.h>

enum {
    KEY_VALUE_BYTES_MAX = 1024, /* a profile's change stores a value for each user in one write */
    ERRORS_NAMED_MAX = 4,
};

static struct pending_item *append(struct pending_items *list, struct pending_item item, struct arena *arena)
{
    list->items = arena_grow(arena, list->items, list->count, sizeof *list->items);
    list->items[list->count] = item;
    return &list->items[list->count++];
}

static const char *storable_value(const struct spec *expanded, enum change_part part, const char *name,
                                  struct arena *arena)
{
    const char *value = pending_value(expanded, part, name, arena);
    return part != CHANGE_LIMITS || strlen(value) <= KEY_VALUE_BYTES_MAX ? value : NULL;
}

static void set_in_effect(struct pending_item *item, const struct spec *expanded, struct arena *arena)
{
    const int64_t volume = item->part == CHANGE_DEVICES ? disk_volume(devices_find(&expanded->devices, item->name)) : 0;
    item->in_effect = storable_value(expanded, item->part, item->name, arena);
    item->volume = volume > 0 ? volume : DISK_GONE;
}

static struct pending_item new_item(const struct spec *wanted, enum change_part part, const char *name,
                                    int64_t generation, struct arena *arena)
{
    return (struct pending_item){.part = part,
                                 .name = name,
                                 .generation = generation,
                                 .wanted = pending_digest(pending_value(wanted, part, name, arena), arena),
                                 .error = ""};
}

static int store(struct sql *sql, int64_t instance, const struct pending_item *item, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT OR REPLACE INTO instances_pending_items (instance_id, part, name, generation, wanted,"
                    " in_effect, error, needs_stop, storage_volume_id) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8,"
                    " iif(?9 <> 0, (SELECT id FROM storage_volumes WHERE id = ?9), (SELECT storage_volume_id"
                    " FROM instances_pending_items WHERE instance_id = ?1 AND part = ?2 AND name = ?3)))",
                    "iisisssii", instance, (int64_t)item->part, item->name, item->generation, item->wanted,
                    item->in_effect, item->error, (int64_t)item->needs_stop, item->volume);
}

int items__record_change(struct sql *sql, int64_t instance, const struct stored_change *change, struct arena *arena,
                         struct error *err)
{
    struct pending_items present = {0};
    if (pending_items_load(sql, instance, arena, &present, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct changed_items changed = change_items(change->before, change->after, arena);
    for (const struct changed_item *one = changed.items; one < changed.items + changed.count; one++) {
        if ((change->parts & one->part) == 0) {
            continue;
        }
        const struct pending_item *earlier = pending_items_find(&present, one->part, one->name);
        struct pending_item item = new_item(change->after, one->part, one->name, change->generation, arena);
        if (earlier != NULL && pending_item_is_wanted(earlier, change->before)) {
            item.in_effect = earlier->in_effect;
        } else {
            set_in_effect(&item, change->before, arena);
        }
        if (store(sql, instance, &item, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- outcomes ---- */

static bool covers(const struct left_item *left, const struct pending_item *item)
{
    if (left->part != item->part) {
        return false;
    }
    return item->part == CHANGE_LIMITS ? limit_group_of(left->name) == limit_group_of(item->name)
                                       : str_eq(left->name, item->name);
}

static const struct left_item *find_left(const struct item_outcome *outcome, const struct pending_item *item)
{
    for (size_t i = 0; i < outcome->left_count; i++) {
        if (covers(&outcome->left[i], item)) {
            return &outcome->left[i];
        }
    }
    return NULL;
}

static void note_failure(struct pending_item *item, const struct left_item *left, const struct spec *given)
{
    if (left->is_absent && item->in_effect == NULL) {
        item->in_effect = "";
    }
    if (left->error != NULL && pending_item_is_wanted(item, given)) {
        item->error = left->error;
        item->needs_stop = left->needs_stop;
    }
}

/* Returns whether the item remains. */
static bool update_item(struct pending_item *item, const struct item_outcome *outcome, const struct spec *stored,
                        struct arena *arena)
{
    const struct left_item *left = find_left(outcome, item);
    if (!pending_item_is_wanted(item, stored)) {
        return false;
    }
    if (left != NULL) {
        note_failure(item, left, outcome->given);
        return true;
    }
    if ((outcome->parts & item->part) == 0) {
        return true;
    }
    set_in_effect(item, outcome->given, arena);
    return !pending_item_is_wanted(item, outcome->given);
}

static bool has_item_for(const struct pending_items *items, const struct left_item *left)
{
    for (size_t i = 0; i < items->count; i++) {
        if (covers(left, &items->items[i])) {
            return true;
        }
    }
    return false;
}

struct pending_items items__after(const struct pending_items *before, const struct item_outcome *outcome,
                                  const struct spec *stored, struct arena *arena)
{
    struct pending_items after = {0};
    for (size_t i = 0; i < before->count; i++) {
        struct pending_item item = before->items[i];
        if (update_item(&item, outcome, stored, arena)) {
            append(&after, item, arena);
        }
    }
    /* An earlier version has stored the change, or the item fails because another one has changed. */
    for (const struct left_item *left = outcome->left; left < outcome->left + outcome->left_count; left++) {
        if (left->error != NULL && !has_item_for(&after, left)) {
            const struct pending_item item = new_item(stored, left->part, left->name, outcome->generation, arena);
            note_failure(append(&after, item, arena), left, outcome->given);
        }
    }
    return after;
}

static bool is_listed(const struct pending_items *items, const struct pending_item *item)
{
    const struct pending_item *other = pending_items_find(items, item->part, item->name);
    return other != NULL && str_eq(other->wanted, item->wanted) && str_eq(other->error, item->error) &&
           (other->in_effect == NULL) == (item->in_effect == NULL) && str_eq(other->in_effect, item->in_effect) &&
           other->needs_stop == item->needs_stop;
}

bool items__same(const struct pending_items *a, const struct pending_items *b)
{
    for (size_t i = 0; i < a->count; i++) {
        if (!is_listed(b, &a->items[i])) {
            return false;
        }
    }
    return a->count == b->count;
}

int items__replace(struct sql *sql, int64_t instance, const struct pending_items *before,
                   const struct pending_items *after, struct error *err)
{
    for (const struct pending_item *item = before->items; item < before->items + before->count; item++) {
        if (pending_items_find(after, item->part, item->name) == NULL &&
            sql_exec(sql, err, "DELETE FROM instances_pending_items WHERE instance_id = ?1 AND part = ?2 AND name = ?3",
                     "iis", instance, (int64_t)item->part, item->name) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < after->count; i++) {
        if (!is_listed(before, &after->items[i]) && store(sql, instance, &after->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

const char *items__errors(const struct pending_items *items, unsigned parts, struct arena *arena)
{
    const char *text = "";
    size_t named = 0, unnamed = 0;
    for (const struct pending_item *item = items->items; item < items->items + items->count; item++) {
        if ((parts & item->part) == 0 || strstr(text, item->error) != NULL) {
            continue;
        }
        if (named == ERRORS_NAMED_MAX) {
            unnamed++;
        } else {
            text = arena_printf(arena, "%s%s%s", text, named++ > 0 ? "; " : "", item->error);
        }
    }
    return unnamed > 0 ? arena_printf(arena, "%s; and %zu more", text, unnamed) : text;
}
