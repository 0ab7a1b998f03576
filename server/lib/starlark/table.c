/* Dicts and sets. The entries are in insertion order, and a hash index holds their numbers. A removal leaves a gap, and
 * the gaps are closed when the table is full. */
#include "core.h"
#include <math.h>

enum { TABLE_SIZE_MIN = 8, TABLE_SIZE_MAX = 1 << 28 };

static void make_slots(struct starlark *run, struct table *table, uint32_t size)
{
    table->slots = run__block(run, (size_t)size * 2 * sizeof(uint32_t));
    memset(table->slots, 0, (size_t)size * 2 * sizeof(uint32_t));
}

struct table *table__new(struct starlark *run, size_t expected)
{
    struct table *table = run__allocate(run, sizeof(*table));
    *table = (struct table){0};
    if (expected > TABLE_SIZE_MAX) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    if (expected > 0) {
        uint32_t size = TABLE_SIZE_MIN;
        while (size < expected) {
            size *= 2;
        }
        table->size = size;
        table->entries = run__block(run, size * sizeof(struct entry));
        make_slots(run, table, size);
    }
    return table;
}

static void slot_put(struct table *table, uint32_t hash, uint32_t number)
{
    uint32_t mask = table->size * 2 - 1, slot = hash & mask;
    while (table->slots[slot] != 0) {
        slot = (slot + 1) & mask;
    }
    table->slots[slot] = number + 1;
}

/* Makes space for one more entry: closes the gaps if there are many, and otherwise doubles the table. */
static void grow_table(struct starlark *run, struct table *table)
{
    if (table->used < table->size) {
        return;
    }
    uint32_t size = table->size;
    if (table->len >= size / 2) {
        size = size == 0 ? TABLE_SIZE_MIN : size * 2;
    }
    if (size > TABLE_SIZE_MAX) {
        run__limit(run, STARLARK_OUT_OF_MEMORY);
    }
    run__spend(run, size / 8);
    struct entry *old = table->entries;
    uint32_t used = table->used;
    struct entry *entries = run__block(run, size * sizeof(struct entry));
    run__release(run, table->slots, (size_t)table->size * 2 * sizeof(uint32_t));
    make_slots(run, table, size);
    uint32_t old_size = table->size;
    table->size = size;
    table->entries = entries;
    table->used = table->first = 0;
    for (uint32_t i = 0; i < used; i++) {
        if (old[i].key.kind != KIND_UNBOUND) {
            entries[table->used] = old[i];
            slot_put(table, old[i].hash, table->used++);
        }
    }
    run__release(run, old, old_size * sizeof(struct entry));
}

/* Identical numbers, strings and objects need no deep comparison. NaN equals itself here. */
static bool same_key(struct starlark *run, value_t a, value_t b)
{
    if (a.kind == b.kind) {
        if (a.kind == KIND_STRING) {
            return text__equal(as_text(a), as_text(b));
        }
        if (a.as.number == b.as.number) {
            return true;
        }
        if (a.kind == KIND_INT) {
            return false;
        }
        if (a.kind == KIND_FLOAT && isnan(a.as.real) && isnan(b.as.real)) {
            return true;
        }
    }
    return value__equal(run, a, b);
}

static struct entry *find_entry(struct starlark *run, const struct table *table, value_t key, uint32_t hash)
{
    if (table->len == 0) {
        return NULL;
    }
    uint32_t mask = table->size * 2 - 1, slot = hash & mask, tries = 0;
    for (; table->slots[slot] != 0; slot = (slot + 1) & mask) {
        struct entry *entry = &table->entries[table->slots[slot] - 1];
        if (entry->hash == hash && entry->key.kind != KIND_UNBOUND && same_key(run, entry->key, key)) {
            return entry;
        }
        /* Collisions count as steps, so that crafted keys cannot evade the limit. */
        if (++tries % 16 == 0) {
            run__spend(run, 1);
        }
    }
    return NULL;
}

struct entry *table__find(struct starlark *run, const struct table *table, value_t key)
{
    return find_entry(run, table, key, value__hash(run, key));
}

void table__set(struct starlark *run, struct table *table, value_t key, value_t item)
{
    uint32_t hash = value__hash(run, key);
    struct entry *entry = find_entry(run, table, key, hash);
    if (entry != NULL) {
        entry->item = item;
        return;
    }
    grow_table(run, table);
    table->entries[table->used] = (struct entry){.key = key, .item = item, .hash = hash};
    slot_put(table, hash, table->used++);
    table->len++;
}

bool table__remove(struct starlark *run, struct table *table, value_t key, value_t *item)
{
    struct entry *entry = table__find(run, table, key);
    if (entry == NULL) {
        return false;
    }
    if (item != NULL) {
        *item = entry->item;
    }
    entry->key = entry->item = (value_t){0};
    table->len--;
    while (table->first < table->used && table->entries[table->first].key.kind == KIND_UNBOUND) {
        table->first++;
    }
    return true;
}

void table__clear(struct starlark *run, struct table *table)
{
    run__release(run, table->entries, table->size * sizeof(struct entry));
    run__release(run, table->slots, (size_t)table->size * 2 * sizeof(uint32_t));
    *table = (struct table){.guard = table->guard};
}

struct entry *table__next(const struct table *table, size_t *at)
{
    if (*at < table->first) {
        *at = table->first;
    }
    while (*at < table->used) {
        struct entry *entry = &table->entries[(*at)++];
        if (entry->key.kind != KIND_UNBOUND) {
            return entry;
        }
    }
    return NULL;
}

void table__update(struct starlark *run, struct table *table, const struct table *with)
{
    const struct entry *entry;
    for (size_t at = 0; (entry = table__next(with, &at)) != NULL;) {
        run__spend(run, 1);
        table__set(run, table, entry->key, entry->item);
    }
}

struct table *table__copy(struct starlark *run, const struct table *table)
{
    struct table *copy = table__new(run, table->len);
    table__update(run, copy, table);
    return copy;
}
