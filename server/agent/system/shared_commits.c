/* See shared_commits.h. */
#include "shared_commits.h"

#include "proto/core/core.h"
#include <linux/btrfs.h>
#include <pthread.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum {
    BRIEF_UPDATE_MS = 5000, /* updates that began earlier are copying much data, and will not commit soon */
    GATHER_SECONDS = 1,
    AWAIT_MS = 250,
    AWAIT_POLL_MS = 5,
};

struct update {
    struct update *next;
    int64_t entered_ms; /* 0 unless the thread has entered */
    bool waits;
};

static struct {
    pthread_mutex_t lock; /* protects the other fields, and the entries */
    pthread_cond_t released;
    struct update *first;
    uint64_t releases;
} updates = {.lock = PTHREAD_MUTEX_INITIALIZER, .released = PTHREAD_COND_INITIALIZER};

static thread_local struct update own;

/* This function and the next need the lock. */
static bool others_are_working(void)
{
    const int64_t now_ms = time_mono_ms();
    for (const struct update *other = updates.first; other != NULL; other = other->next) {
        if (other != &own && !other->waits && now_ms - other->entered_ms < BRIEF_UPDATE_MS) {
            return true;
        }
    }
    return false;
}

static void release_gathered(void)
{
    updates.releases++;
    pthread_cond_broadcast(&updates.released);
}

void shared_commits__enter(void)
{
    covey_assert(own.entered_ms == 0);
    pthread_mutex_lock(&updates.lock);
    own = (struct update){.next = updates.first, .entered_ms = time_mono_ms()};
    updates.first = &own;
    pthread_mutex_unlock(&updates.lock);
}

void shared_commits__leave(void)
{
    covey_assert(own.entered_ms != 0);
    pthread_mutex_lock(&updates.lock);
    struct update **at = &updates.first;
    while (*at != &own) {
        at = &(*at)->next;
    }
    *at = own.next;
    own = (struct update){0};
    if (!others_are_working()) {
        release_gathered();
    }
    pthread_mutex_unlock(&updates.lock);
}

void shared_commits__gather(void)
{
    struct timespec until = {0};
    if (own.entered_ms == 0) {
        return;
    }
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_sec += GATHER_SECONDS;
    pthread_mutex_lock(&updates.lock);
    const uint64_t releases = updates.releases;
    own.waits = true;
    while (updates.releases == releases) {
        if (!others_are_working() ||
            pthread_cond_clockwait(&updates.released, &updates.lock, CLOCK_MONOTONIC, &until) != 0) {
            release_gathered();
        }
    }
    own.waits = false;
    pthread_mutex_unlock(&updates.lock);
}

/* Returns the newest transaction, or 0 on other file systems. */
static uint64_t read_generation(int directory)
{
    struct btrfs_ioctl_fs_info_args info = {.flags = BTRFS_FS_INFO_FLAG_GENERATION};
    const bool known = ioctl(directory, BTRFS_IOC_FS_INFO, &info) == 0 && (info.flags & BTRFS_FS_INFO_FLAG_GENERATION);
    return known ? info.generation : 0;
}

/* Returns whether the caller should wait, and then lets the others know that it does. */
static bool set_waiting(bool wanted)
{
    pthread_mutex_lock(&updates.lock);
    const bool waits = wanted && others_are_working();
    own.waits = waits;
    pthread_mutex_unlock(&updates.lock);
    return waits;
}

/* The caller's change is in the present transaction or an earlier one. The next begins once that one is committing. */
bool shared_commits__await(int directory)
{
    if (!set_waiting(true)) {
        return false;
    }
    const int64_t until_ms = time_mono_ms() + AWAIT_MS;
    __u64 generation = read_generation(directory);
    bool commits = false;
    while (set_waiting(generation != 0 && !commits && time_mono_ms() < until_ms)) {
        usleep(AWAIT_POLL_MS * 1000);
        commits = read_generation(directory) > generation;
    }
    return commits && ioctl(directory, BTRFS_IOC_WAIT_SYNC, &generation) == 0;
}
