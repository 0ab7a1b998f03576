/* See conditions.h. The conditions are a sorted array, whose length the number of objects bounds. */
#include "conditions.h"

#include "proto/core/speedup.h"

#include "proto/core/cleanup.h"
#include "server/model/advice.h"

#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static_assert(WARNING_KIND_END <= 128, "a set of kinds is two uint64_t");

enum { HANDOVER_MS = 5 * 60 * 1000 }; /* after this long, an incomplete result ends a former leader's warnings too */

struct entry {
    struct condition condition; /* its texts point into `texts` */
    ProtobufCBinaryData advice; /* packed, also in `texts`; condition.advice is NULL */
    bool obsolete;              /* remove_obsolete() will remove it */
    char texts[];
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct entry **entries;
    size_t count;
    bool checked_kinds[2][WARNING_KIND_END]; /* indexed by `by_leader` */
    int64_t incomplete_ms[WARNING_KIND_END]; /* when this leader got its first incomplete result, or 0 */
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void (*_Atomic watcher)(void);

static const char *or_empty(const char *text)
{
    return text != NULL ? text : "";
}

static int compare_objects(const struct condition *a, const struct condition *b)
{
    int order = (int)a->object - (int)b->object;
    order = order != 0 ? order : strcmp(condition_project(a), condition_project(b));
    order = order != 0 ? order : strcmp(or_empty(a->pool), or_empty(b->pool));
    return order != 0 ? order : strcmp(or_empty(a->name), or_empty(b->name));
}

static int compare(const struct condition *a, const struct condition *b)
{
    int order = (int)a->kind - (int)b->kind;
    order = order != 0 ? order : (int)a->by_leader - (int)b->by_leader;
    order = order != 0 ? order : compare_objects(a, b);
    order = order != 0 ? order : strcmp(or_empty(a->part), or_empty(b->part));
    return order != 0 ? order : (a->member > b->member) - (a->member < b->member);
}

/* Returns whether the condition is set. `*index` is where it is or belongs. */
static bool find(const struct condition *condition, size_t *index)
{
    size_t low = 0, high = table.count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (compare(&table.entries[middle]->condition, condition) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    *index = low;
    return low < table.count && compare(&table.entries[low]->condition, condition) == 0;
}

static struct entry *entry_create(const struct condition *condition, ProtobufCBinaryData advice)
{
    struct condition copy = *condition;
    const char **texts[] = {&copy.project, &copy.pool, &copy.name, &copy.part, &copy.cause, &copy.peers, &copy.culprit};
    size_t bytes = advice.len;
    for (size_t i = 0; i < countof(texts); i++) {
        bytes += strlen(or_empty(*texts[i])) + 1;
    }
    struct entry *entry = xcalloc(1, sizeof *entry + bytes);
    char *at = entry->texts;
    for (size_t i = 0; i < countof(texts); i++) {
        const char *text = or_empty(*texts[i]);
        *texts[i] = at;
        at = stpcpy(at, text) + 1;
    }
    entry->condition = copy;
    entry->condition.advice = NULL;
    entry->advice = (ProtobufCBinaryData){advice.len, memcpy(at, advice.data, advice.len)};
    return entry;
}

/* Returns whether anything changed, as does remove_obsolete(). */
static bool store(const struct condition *condition)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const ProtobufCBinaryData advice = advice_pack(condition->advice, &arena);
    const struct condition_kind *kind = condition_kind(condition->kind);
    size_t index = 0;
    covey_assert(kind != NULL);
    if (find(condition, &index)) {
        struct entry *old = table.entries[index];
        old->obsolete = false;
        if (str_eq(old->condition.cause, condition->cause) &&
            str_eq(old->condition.peers, or_empty(condition->peers)) && old->advice.len == advice.len &&
            memcmp(old->advice.data, advice.data, advice.len) == 0 &&
            str_eq(old->condition.culprit, or_empty(condition->culprit)) &&
            old->condition.escalation == condition->escalation) {
            return false;
        }
        free(old);
    } else {
        table.entries = xrealloc(table.entries, (table.count + 1) * sizeof(void *));
        memmove(table.entries + index + 1, table.entries + index, (table.count++ - index) * sizeof(void *));
    }
    table.entries[index] = entry_create(condition, advice);
    return true;
}

static bool remove_obsolete(void)
{
    const size_t before = table.count;
    table.count = 0;
    for (size_t i = 0; i < before; i++) {
        if (table.entries[i]->obsolete) {
            free(table.entries[i]);
        } else {
            table.entries[table.count++] = table.entries[i];
        }
    }
    return table.count != before;
}

static void unlock_and_notify(bool changed)
{
    pthread_mutex_unlock(&table.lock);
    void (*notify)(void) = atomic_load(&watcher);
    if (changed && notify != NULL) {
        notify();
    }
}

void condition_set(const struct condition *condition)
{
    pthread_mutex_lock(&table.lock);
    unlock_and_notify(store(condition));
}

void condition_clear(const struct condition *condition)
{
    size_t index = 0;
    pthread_mutex_lock(&table.lock);
    const bool found = find(condition, &index);
    if (found) {
        table.entries[index]->obsolete = true;
        remove_obsolete();
    }
    unlock_and_notify(found);
}

void conditions_clear_object(const struct condition *object)
{
    pthread_mutex_lock(&table.lock);
    for (size_t i = 0; i < table.count; i++) {
        const struct condition *one = &table.entries[i]->condition;
        table.entries[i]->obsolete =
            (object->kind == 0 || one->kind == object->kind) && compare_objects(one, object) == 0;
    }
    unlock_and_notify(remove_obsolete());
}

static bool replace(enum warning_kind kind, bool by_leader, const struct condition *list, size_t count,
                    bool is_complete)
{
    bool changed = is_complete && !table.checked_kinds[by_leader][kind];
    table.checked_kinds[by_leader][kind] |= is_complete;
    for (size_t i = 0; i < table.count; i++) {
        const struct condition *one = &table.entries[i]->condition;
        table.entries[i]->obsolete = one->kind == kind && one->by_leader == by_leader;
    }
    for (size_t i = 0; i < count; i++) {
        struct condition one = list[i];
        one.by_leader = by_leader;
        if (one.kind == kind && store(&one)) {
            changed = true;
        }
    }
    return remove_obsolete() || changed;
}

void conditions_replace(enum warning_kind kind, bool by_leader, const struct condition *list, size_t count)
{
    pthread_mutex_lock(&table.lock);
    unlock_and_notify(replace(kind, by_leader, list, count, true));
}

void conditions_replace_so_far(enum warning_kind kind, const struct condition *list, size_t count, bool is_complete)
{
    covey_assert(condition_kind(kind)->periodic);
    pthread_mutex_lock(&table.lock);
    if (table.incomplete_ms[kind] == 0) {
        table.incomplete_ms[kind] = time_mono_ms();
    }
    const bool is_overdue = time_mono_ms() - table.incomplete_ms[kind] >= speedup_shorten(HANDOVER_MS);
    unlock_and_notify(replace(kind, true, list, count, is_complete || is_overdue));
}

struct condition_list conditions_list(bool by_leader, struct arena *arena)
{
    struct condition_list list = {0};
    pthread_mutex_lock(&table.lock);
    list.items = arena_alloc(arena, (table.count + 1) * sizeof *list.items);
    for (size_t i = 0; i < table.count; i++) {
        struct condition copy = table.entries[i]->condition;
        const char **texts[] = {&copy.project, &copy.pool,  &copy.name,   &copy.part,
                                &copy.cause,   &copy.peers, &copy.culprit};
        if (copy.by_leader != by_leader) {
            continue;
        }
        for (size_t k = 0; k < countof(texts); k++) {
            *texts[k] = arena_strdup(arena, *texts[k]);
        }
        copy.advice = advice_unpack(table.entries[i]->advice, arena);
        list.items[list.count++] = copy;
    }
    for (int number = 0; number < WARNING_KIND_END; number++) {
        const struct condition_kind *kind = condition_kind((enum warning_kind)number);
        if (kind != NULL && kind->periodic && !table.checked_kinds[by_leader][number]) {
            *(number < 64 ? &list.unchecked_kinds : &list.unchecked_high_kinds) |= UINT64_C(1) << (number % 64);
        }
    }
    pthread_mutex_unlock(&table.lock);
    return list;
}

bool conditions_exist(void)
{
    pthread_mutex_lock(&table.lock);
    const bool any = table.count > 0;
    pthread_mutex_unlock(&table.lock);
    return any;
}

void conditions_end_leadership(void)
{
    pthread_mutex_lock(&table.lock);
    memset(table.checked_kinds[true], 0, sizeof table.checked_kinds[true]);
    memset(table.incomplete_ms, 0, sizeof table.incomplete_ms);
    for (size_t i = 0; i < table.count; i++) {
        table.entries[i]->obsolete = table.entries[i]->condition.by_leader;
    }
    remove_obsolete();
    pthread_mutex_unlock(&table.lock);
}

void conditions_watch(void (*changed)(void))
{
    atomic_store(&watcher, changed);
}
