/* See readings.h. */
#include "readings.h"

#include "proto/rpc/codec.h"
#include "server/agent/system/threads.h"

#include <stdlib.h>
#include <string.h>

enum { UNUSED_MS = 3600 * 1000 }; /* after this time, the result for a deleted pool or a removed disk is freed */

struct reading {
    char *key;
    reading_fn *read; /* this and the argument belong to the thread while `is_running` */
    void *argument;
    bool is_running;
    bool is_current; /* the last attempt has ended with `result` */
    int64_t begun_ms, used_ms;
    struct arena arena; /* holds the result */
    ProtobufCMessage *result;
    struct reading *next;
};

static struct waitable_lock lock; /* protects all readings */
static struct reading *readings;

static void init_lock(void)
{
    waitable_lock_init(&lock);
}

static void take_lock(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, init_lock);
    pthread_mutex_lock(&lock.mutex);
}

/* The caller holds the lock. */
static struct reading *find_or_add(const char *key)
{
    const int64_t now_ms = time_mono_ms();
    struct reading **at = &readings;
    while (*at != NULL && !str_eq((*at)->key, key)) {
        struct reading *other = *at;
        if (!other->is_running && now_ms - other->used_ms > UNUSED_MS) {
            *at = other->next;
            arena_clear(&other->arena);
            free(other->key);
            free(other);
        } else {
            at = &other->next;
        }
    }
    if (*at == NULL) {
        *at = xcalloc(1, sizeof **at);
        (*at)->key = xstrdup(key);
        arena_init(&(*at)->arena);
    }
    (*at)->used_ms = now_ms;
    return *at;
}

static void *reading_main(void *ud)
{
    struct reading *reading = ud;
    struct arena arena;
    arena_init(&arena);
    const ProtobufCMessage *result = reading->read(reading->argument, &arena);
    take_lock();
    arena_clear(&reading->arena);
    reading->result = codec_copy(result, &reading->arena);
    arena_clear(&arena);
    free(reading->argument);
    reading->is_running = false;
    reading->is_current = true;
    pthread_cond_broadcast(&lock.changed);
    pthread_mutex_unlock(&lock.mutex);
    return NULL;
}

void reading_start(const char *key, reading_fn *read, const void *argument, size_t size, int64_t age_ms)
{
    pthread_t thread;
    take_lock();
    struct reading *reading = find_or_add(key);
    if (!reading->is_running && (!reading->is_current || time_mono_ms() - reading->begun_ms >= age_ms)) {
        reading->read = read;
        reading->argument = memcpy(xmalloc(size), argument, size);
        reading->begun_ms = time_mono_ms();
        reading->is_current = false;
        reading->is_running = pthread_create(&thread, NULL, reading_main, reading) == 0;
        if (reading->is_running) {
            pthread_detach(thread);
        } else {
            free(reading->argument);
        }
    }
    pthread_mutex_unlock(&lock.mutex);
}

ProtobufCMessage *reading_await(const char *key, int64_t deadline_ms, bool *is_late, struct arena *arena)
{
    take_lock();
    const struct reading *reading = find_or_add(key);
    /* Only the first callers wait for a reading that hangs. */
    const int64_t until_ms = time_mono_ms() - reading->begun_ms < READING_PATIENCE_MS ? deadline_ms : 0;
    for (int64_t left_ms; reading->is_running && (left_ms = until_ms - time_mono_ms()) > 0;) {
        waitable_lock_wait(&lock, left_ms);
    }
    *is_late = !reading->is_current;
    ProtobufCMessage *copy = reading->result != NULL ? codec_copy(reading->result, arena) : NULL;
    pthread_mutex_unlock(&lock.mutex);
    return copy;
}
