/* See threads.h. */
#include "threads.h"
#include <stdlib.h>
#include <string.h>

enum { THREADS_MAX = 2048, THREAD_STACK_BYTES = 512 << 10 };

struct host_threads {
    struct waitable_lock lock; /* protects `running` */
    unsigned running;
    struct thread_group group; /* has its own lock */
};

struct thread_start {
    struct host *host;
    void (*run)(struct host *host, void *arg);
    void *arg;
};

void waitable_lock_init(struct waitable_lock *lock)
{
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&lock->changed, &attributes);
    pthread_condattr_destroy(&attributes);
    pthread_mutex_init(&lock->mutex, NULL);
}

void waitable_lock_destroy(struct waitable_lock *lock)
{
    pthread_cond_destroy(&lock->changed);
    pthread_mutex_destroy(&lock->mutex);
}

void waitable_lock_wait(struct waitable_lock *lock, int64_t ms)
{
    struct timespec until;
    time_deadline(&until, ms);
    pthread_cond_timedwait(&lock->changed, &lock->mutex, &until);
}

void threads__init(struct host *host)
{
    host->threads = xcalloc(1, sizeof *host->threads);
    waitable_lock_init(&host->threads->lock);
}

void threads__join(struct host *host)
{
    struct host_threads *threads = host->threads;
    pthread_mutex_lock(&threads->lock.mutex);
    while (threads->running > 0) {
        waitable_lock_wait(&threads->lock, HOST_WAIT_SLICE_MS);
    }
    pthread_mutex_unlock(&threads->lock.mutex);
    thread_group_join(&threads->group, -1);
}

void threads__free(struct host *host)
{
    waitable_lock_destroy(&host->threads->lock);
    free(host->threads);
}

static bool reserve_thread(struct host_threads *threads)
{
    pthread_mutex_lock(&threads->lock.mutex);
    const bool available = threads->running < THREADS_MAX;
    threads->running += available;
    pthread_mutex_unlock(&threads->lock.mutex);
    return available;
}

static void release_thread(struct host_threads *threads)
{
    pthread_mutex_lock(&threads->lock.mutex);
    covey_assert(threads->running > 0);
    threads->running--;
    pthread_cond_broadcast(&threads->lock.changed);
    pthread_mutex_unlock(&threads->lock.mutex);
}

static void *thread_main(void *arg)
{
    const struct thread_start start = *(struct thread_start *)arg;
    free(arg);
    start.run(start.host, start.arg);
    release_thread(start.host->threads);
    return NULL;
}

int host__thread(struct host *host, void (*run)(struct host *host, void *arg), void *arg, struct error *err)
{
    return host__deep_thread(host, 0, run, arg, err);
}

int host__deep_thread(struct host *host, size_t extra_stack, void (*run)(struct host *host, void *arg), void *arg,
                      struct error *err)
{
    if (!reserve_thread(host->threads)) {
        return error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "Too many sessions on this member (%d)",
                             THREADS_MAX);
    }
    struct thread_start *start = xmalloc(sizeof *start);
    *start = (struct thread_start){host, run, arg};
    const int failed =
        thread_group_start(&host->threads->group, "host", THREAD_STACK_BYTES + extra_stack, thread_main, start);
    if (failed != 0) {
        free(start);
        release_thread(host->threads);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(failed));
    }
    return STATUS_OK;
}
