/* See table_watch.h. */
#include "table_watch.h"

#include "proto/core/core.h"

#include <stdatomic.h>
#include <string.h>

enum { WATCHES_MAX = 32 };

/* The main thread adds entries while the loop thread may already read them. */
static const struct table_watch *watches[WATCHES_MAX];
static atomic_size_t watch_count;

void table_watch_add(const struct table_watch *watch)
{
    const size_t count = atomic_load(&watch_count);
    covey_assert(count < WATCHES_MAX);
    watches[count] = watch;
    atomic_store(&watch_count, count + 1);
}

static bool is_watched(const struct table_watch *watch, const char *table)
{
    for (const char *const *pattern = watch->tables; *pattern != NULL; pattern++) {
        const size_t length = strcspn(*pattern, "*");
        if (strncmp(*pattern, table, length) == 0 && ((*pattern)[length] == '*' || table[length] == '\0')) {
            return true;
        }
    }
    return false;
}

void table_watch_notify(const char *const *tables, size_t count)
{
    for (size_t i = 0; i < atomic_load(&watch_count); i++) {
        bool changed = count == 0;
        for (size_t k = 0; k < count && !changed; k++) {
            changed = is_watched(watches[i], tables[k]);
        }
        if (changed) {
            watches[i]->changed();
        }
    }
}
