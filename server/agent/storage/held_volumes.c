/* See held_volumes.h. */
#include "held_volumes.h"

#include "proto/core/core.h"
#include <pthread.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the list */
static struct held_volume *all;

void held_volumes__add(struct held_volume *held)
{
    pthread_mutex_lock(&lock);
    held->next = all;
    all = held;
    pthread_mutex_unlock(&lock);
}

void held_volumes__remove(const struct held_volume *held)
{
    pthread_mutex_lock(&lock);
    struct held_volume **at = &all;
    while (*at != NULL && *at != held) {
        at = &(*at)->next;
    }
    if (*at != NULL) {
        *at = held->next;
    }
    pthread_mutex_unlock(&lock);
}

char *held_volumes__find(const char *snapshot)
{
    pthread_mutex_lock(&lock);
    const struct held_volume *held = all;
    while (held != NULL && !str_eq(held->snapshot, snapshot)) {
        held = held->next;
    }
    char *path = held != NULL ? xstrdup(held->path) : NULL;
    pthread_mutex_unlock(&lock);
    return path;
}
