/* See item_failures.h. */
#include "item_failures.h"

#include <string.h>

struct item_failure *item_failures__find(const struct item_failures *list, const char *name)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_eq(list->items[i].name, name)) {
            return &list->items[i];
        }
    }
    return NULL;
}

void item_failures__add(struct item_failures *list, const char *name, const struct error *why, struct arena *arena)
{
    if (item_failures__find(list, name) == NULL) {
        list->items = arena_grow(arena, list->items, list->count, sizeof *list->items);
        list->items[list->count++] = (struct item_failure){.name = arena_strdup(arena, name), .why = *why};
    }
}

void item_failures__remove(struct item_failures *list, const char *name)
{
    struct item_failure *found = item_failures__find(list, name);
    if (found != NULL) {
        list->count--;
        memmove(found, found + 1, (size_t)(list->items + list->count - found) * sizeof *found);
    }
}
