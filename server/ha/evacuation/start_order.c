/* See start_order.h. */
#include "start_order.h"

#include <stdlib.h>

enum { DELAY_MAX_S = 3600 }; /* as at a boot */

struct slot_list {
    struct start_slot *slots;
    size_t count;
};

static int64_t number_of(const struct instance *instance, const char *key, int64_t min)
{
    const char *text = settings_get(&instance->expanded.config, key);
    int64_t number = 0;
    return text != NULL && parse_i64(text, min, INT64_MAX, &number) == 0 ? number : 0;
}

int64_t start_order_priority(const struct instance *instance)
{
    return number_of(instance, "boot.autostart.priority", INT64_MIN);
}

/* An instance that cannot be loaded keeps the defaults. Its own step reports that, or finds it deleted. */
static int read_slots(struct sql *sql, void *ud, struct error *err)
{
    const struct slot_list *list = ud;
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < list->count; i++) {
        struct start_slot *slot = &list->slots[i];
        struct instance *instance = NULL;
        if (instance_load_id(sql, slot->instance, &arena, &instance, ERROR_IGNORED) == STATUS_OK) {
            const int64_t delay_s = number_of(instance, "boot.autostart.delay", 0);
            slot->priority = start_order_priority(instance);
            slot->delay_ms = (delay_s < DELAY_MAX_S ? delay_s : DELAY_MAX_S) * 1000;
        }
        arena_clear(&arena);
    }
    return STATUS_OK;
}

static int by_priority(const void *a, const void *b)
{
    const struct start_slot *x = a, *y = b;
    if (x->priority != y->priority) {
        return x->priority > y->priority ? -1 : 1;
    }
    return (x->index > y->index) - (x->index < y->index);
}

int start_order_load(const int64_t *instances, size_t count, struct arena *arena, struct start_slot **out,
                     struct error *err)
{
    struct slot_list list = {arena_alloc(arena, (count + 1) * sizeof **out), count};
    for (size_t i = 0; i < count; i++) {
        list.slots[i] = (struct start_slot){.instance = instances[i], .index = i};
    }
    *out = list.slots;
    if (daemon_read(the_daemon, DB_LOCAL, read_slots, &list, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    qsort(list.slots, count, sizeof **out, by_priority);
    return STATUS_OK;
}

bool start_order_waits(const struct start_slot *earlier, const struct start_slot *later)
{
    return earlier->priority > later->priority || earlier->delay_ms > 0;
}
