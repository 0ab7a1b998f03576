/* See path_lock.h. */
#include "path_lock.h"

#include "proto/core/core.h"
#include <pthread.h>

static struct {
    pthread_mutex_t lock; /* protects the list */
    pthread_cond_t changed;
    struct path_lock *all;
} path_locks = {PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, NULL};

static bool is_locked(const char *path)
{
    const struct path_lock *one = path_locks.all;
    while (one && !str_eq(one->path, path))
        one = one->next;
    return one != NULL;
}

void path_lock__take(struct path_lock *own, const char *path)
{
    pthread_mutex_lock(&path_locks.lock);
    while (is_locked(path))
        pthread_cond_wait(&path_locks.changed, &path_locks.lock);
    *own = (struct path_lock){path_locks.all, path};
    path_locks.all = own;
    pthread_mutex_unlock(&path_locks.lock);
}

void path_lock__release(const struct path_lock *own)
{
    pthread_mutex_lock(&path_locks.lock);
    struct path_lock **at = &path_locks.all;
    while (*at != own)
        at = &(*at)->next;
    *at = own->next;
    pthread_cond_broadcast(&path_locks.changed);
    pthread_mutex_unlock(&path_locks.lock);
}
