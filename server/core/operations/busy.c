/* Per-object locks for operations; see busy.h. */
#include "busy.h"

#include "busy_hook.h"
#include "proto/core/core.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum { NOUNS = 4 };

struct busy {
    int64_t key;
    char action[24];
    unsigned count; /* the holder and the operations that joined it */
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct busy *by_key;
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void (*hooks[NOUNS])(int64_t id, const char *action);

static pthread_once_t once = PTHREAD_ONCE_INIT;

static void init_condition(void)
{
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&table.changed, &attr);
    pthread_condattr_destroy(&attr);
}

static int64_t key_of(enum busy_noun noun, int64_t id)
{
    _Static_assert((int)BUSY_VOLUME_PLACE < (int)NOUNS, "each noun has keys of its own");
    return id * NOUNS + (int64_t)noun;
}

static struct busy *find_locked(enum busy_noun noun, int64_t id)
{
    const int64_t key = key_of(noun, id);
    struct busy *busy = NULL;
    HASH_FIND(hh, table.by_key, &key, sizeof key, busy);
    return busy;
}

static bool conflicts(const struct busy *busy, const char *joins)
{
    return busy != NULL && (joins == NULL || strcmp(busy->action, joins) != 0);
}

int busy_enter(enum busy_noun noun, int64_t id, const char *action, const char *joins, struct error *err)
{
    static const char *const nouns[] = {[BUSY_INSTANCE] = "Instance",
                                        [BUSY_VOLUME] = "Storage volume",
                                        [BUSY_VOLUME_CONTENT] = "Storage volume",
                                        [BUSY_VOLUME_PLACE] = "Storage volume"};
    int64_t until_ms = time_mono_ms() + BUSY_WAIT_MS;
    struct timespec until = {.tv_sec = until_ms / 1000, .tv_nsec = until_ms % 1000 * 1000000};
    struct busy *busy = NULL;
    int status = STATUS_OK;
    pthread_once(&once, init_condition);
    pthread_mutex_lock(&table.lock);
    while (conflicts(busy = find_locked(noun, id), joins) && status == STATUS_OK) {
        if (pthread_cond_timedwait(&table.changed, &table.lock, &until) != 0 &&
            conflicts(busy = find_locked(noun, id), joins)) {
            status = error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "%s is busy running a \"%s\" operation",
                                   nouns[noun], busy->action);
        }
    }
    if (status == STATUS_OK && busy == NULL) {
        busy = xcalloc(1, sizeof *busy);
        busy->key = key_of(noun, id);
        snprintf(busy->action, sizeof busy->action, "%s", action);
        HASH_ADD(hh, table.by_key, key, sizeof busy->key, busy);
    }
    if (status == STATUS_OK) {
        busy->count++;
    }
    pthread_mutex_unlock(&table.lock);
    if (status == STATUS_OK && hooks[noun] != NULL) {
        hooks[noun](id, action);
    }
    return status;
}

void busy_on_enter(enum busy_noun noun, void (*fn)(int64_t id, const char *action))
{
    covey_assert(hooks[noun] == NULL);
    hooks[noun] = fn;
}

void busy_leave(enum busy_noun noun, int64_t id)
{
    pthread_mutex_lock(&table.lock);
    struct busy *busy = find_locked(noun, id);
    covey_assert(busy != NULL && busy->count > 0);
    if (--busy->count == 0) {
        HASH_DEL(table.by_key, busy);
        free(busy);
        pthread_cond_broadcast(&table.changed);
    }
    pthread_mutex_unlock(&table.lock);
}

bool busy_is(enum busy_noun noun, int64_t id)
{
    pthread_mutex_lock(&table.lock);
    bool is = find_locked(noun, id) != NULL;
    pthread_mutex_unlock(&table.lock);
    return is;
}

bool busy_with(enum busy_noun noun, int64_t id, const char *action)
{
    pthread_mutex_lock(&table.lock);
    const struct busy *busy = find_locked(noun, id);
    bool with = busy != NULL && strcmp(busy->action, action) == 0;
    pthread_mutex_unlock(&table.lock);
    return with;
}
