/* See pool_failure.h. */
#include "pool_failure.h"

#include "proto/core/cleanup.h"
#include "proto/core/speedup.h"
#include "server/agent/system/threads.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>
#include <utlist.h>

enum {
    PROBE_BYTES = 4096,
    TURN_MS = 5000,      /* nobody waits for an examination that has taken longer */
    HUNG_MS = 30 * 1000, /* as the kernel's time limit for a disk's command; a busy disk answers sooner */
};

struct examination {
    const char *pool;
    int64_t begun_ms;
    struct examination *next;
};

static struct waitable_lock lock; /* protects `running` */
static struct examination *running;

/* The file has no name, so that a crash leaves nothing in the pool. */
int pool_failure__try_write(const char *directory, struct arena *arena)
{
    static const char block[PROBE_BYTES] = "covey";
    int fd = open(directory, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (fd < 0 && errno == EOPNOTSUPP) {
        const char *path = arena_printf(arena, "%s/.covey-probe", directory);
        fd = open(path, O_CREAT | O_WRONLY | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (fd >= 0) {
            unlink(path); /* after a failure, the next probe removes it */
        }
    }
    if (fd < 0) {
        return errno;
    }
    errno = ENOSPC; /* for a short write */
    const int failure = write(fd, block, sizeof block) == (ssize_t)sizeof block && fdatasync(fd) == 0 ? 0 : errno;
    close(fd);
    return failure;
}

bool pool_failure__is_fatal(int reason)
{
    return reason == EIO || reason == EROFS;
}

/* A full thin pool returns I/O errors too, but works again when it has space. */
static bool is_full(const struct pool *pool)
{
    int64_t used = -1, total = 0;
    return pool->driver->space != NULL && pool->driver->space(pool, &used, &total, ERROR_IGNORED) == STATUS_OK &&
           total > 0 && used >= total;
}

static enum pool_state classify_unopened(const struct pool *pool, const struct error *why)
{
    struct stat directory;
    if (pool->folder == NULL || why->code == STATUS_UNAVAILABLE || why->code == STATUS_DEADLINE_EXCEEDED ||
        why->code == STATUS_CANCELLED || why->code == STATUS_RESOURCE_EXHAUSTED) {
        return POOL_STATE_UNKNOWN;
    }
    return stat(pool->folder, &directory) != 0 && errno == EIO ? POOL_STATE_FAILED : POOL_STATE_ABSENT;
}

static struct pool_verdict examine(struct host *host, const PoolSpec *spec, struct arena *arena)
{
    AUTO(pool__close) struct pool pool = {0};
    struct error why = ERROR_INIT;
    if (pool__open(host, spec, &pool, &why) != STATUS_OK || pool__there(&pool, &why) != STATUS_OK) {
        return (struct pool_verdict){.state = classify_unopened(&pool, &why)};
    }
    if (pool_failure__is_fatal(pool_failure__try_write(pool.folder, arena))) {
        return (struct pool_verdict){.state = is_full(&pool) ? POOL_STATE_UNKNOWN : POOL_STATE_FAILED};
    }
    return (struct pool_verdict){POOL_STATE_WORKING, arena_strdup(arena, pool.folder)};
}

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
static const struct examination *find_running(const char *pool)
{
    const struct examination *one = running;
    while (one != NULL && !str_eq(one->pool, pool)) {
        one = one->next;
    }
    return one;
}

bool pool_failure__hangs(const PoolSpec *spec)
{
    take_lock();
    const struct examination *one = find_running(spec->name);
    const bool hangs = one != NULL && time_mono_ms() - one->begun_ms >= speedup_shorten(HUNG_MS);
    pthread_mutex_unlock(&lock.mutex);
    return hangs;
}

/* The caller holds the lock. Returns false if another examination takes too long. */
static bool await_turn(const char *pool)
{
    for (;;) {
        const struct examination *other = find_running(pool);
        if (other == NULL) {
            return true;
        }
        const int64_t left_ms = other->begun_ms + TURN_MS - time_mono_ms();
        if (left_ms <= 0) {
            return false;
        }
        waitable_lock_wait(&lock, left_ms);
    }
}

struct pool_verdict pool_failure__examine(struct host *host, const PoolSpec *spec, struct arena *arena)
{
    struct examination own = {.pool = spec->name};
    take_lock();
    if (!await_turn(spec->name)) {
        pthread_mutex_unlock(&lock.mutex);
        return (struct pool_verdict){.state = pool_failure__hangs(spec) ? POOL_STATE_HUNG : POOL_STATE_UNKNOWN};
    }
    own.begun_ms = time_mono_ms();
    LL_PREPEND(running, &own);
    pthread_mutex_unlock(&lock.mutex);

    const struct pool_verdict verdict = examine(host, spec, arena);

    pthread_mutex_lock(&lock.mutex);
    LL_DELETE(running, &own);
    pthread_cond_broadcast(&lock.changed);
    pthread_mutex_unlock(&lock.mutex);
    return verdict;
}
