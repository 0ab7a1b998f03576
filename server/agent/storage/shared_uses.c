/* See shared_uses.h. */
#include "shared_uses.h"

#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/storage/drivers/layout.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/threads.h"
#include "storage_state.h"
#include <dirent.h>
#include <stdlib.h>
#include <uthash.h>

struct shared_volume {
    char *path;
    unsigned requests; /* including those that wait for the unlocking */
    bool unlocking;
    int64_t used_ms;
    UT_hash_handle hh;
};

struct shared_uses {
    struct waitable_lock lock; /* protects the table; signalled when an unlocking has ended */
    struct shared_volume *volumes;
};

struct shared_uses *shared_uses__create(void)
{
    struct shared_uses *uses = xcalloc(1, sizeof *uses);
    waitable_lock_init(&uses->lock);
    return uses;
}

static void volume_free(struct shared_volume *volume)
{
    free(volume->path);
    free(volume);
}

void shared_uses__destroy(struct shared_uses *uses)
{
    struct shared_volume *volume = uses->volumes;
    HASH_CLEAR(hh, uses->volumes);
    while (volume != NULL) {
        struct shared_volume *next = volume->hh.next;
        volume_free(volume);
        volume = next;
    }
    waitable_lock_destroy(&uses->lock);
    free(uses);
}

void shared_uses__begin(struct host *host, const char *path)
{
    struct shared_uses *uses = host->storage->shared_uses;
    struct shared_volume *volume = NULL;
    pthread_mutex_lock(&uses->lock.mutex);
    HASH_FIND_STR(uses->volumes, path, volume);
    if (volume == NULL) {
        volume = xcalloc(1, sizeof *volume);
        volume->path = xstrdup(path);
        HASH_ADD_KEYPTR(hh, uses->volumes, volume->path, strlen(volume->path), volume);
    }
    volume->requests++;
    while (volume->unlocking) { /* each of its tools has a time limit */
        waitable_lock_wait(&uses->lock, HOST_WAIT_SLICE_MS);
    }
    pthread_mutex_unlock(&uses->lock.mutex);
}

void shared_uses__end(struct host *host, const char *path)
{
    struct shared_uses *uses = host->storage->shared_uses;
    struct shared_volume *volume = NULL;
    pthread_mutex_lock(&uses->lock.mutex);
    HASH_FIND_STR(uses->volumes, path, volume);
    covey_assert(volume != NULL && volume->requests > 0);
    volume->requests--;
    volume->used_ms = time_mono_ms();
    pthread_mutex_unlock(&uses->lock.mutex);
}

static void load_directory(struct host *host, const char *pool, size_t kind)
{
    char *directory = xasprintf("%s/%s", pool, volumes__folder(kind));
    const bool concurrent = driver__is_concurrent_pool(pool);
    DIR *dir = opendir(directory);
    for (const struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        char *path = xasprintf("%s/%s", directory, entry->d_name);
        if (entry->d_name[0] != '.' && entry->d_type == DT_DIR && (concurrent || driver__holds_lock(path))) {
            shared_uses__begin(host, path);
            shared_uses__end(host, path);
        }
        free(path);
    }
    if (dir != NULL) {
        closedir(dir);
    }
    free(directory);
}

void shared_uses__load(struct host *host, const char *pool)
{
    load_directory(host, pool, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM);
    load_directory(host, pool, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT);
}

/* The caller holds the lock. */
static struct shared_volume *find_idle(const struct shared_uses *uses, int64_t before_ms)
{
    struct shared_volume *volume = uses->volumes;
    while (volume != NULL && (volume->requests > 0 || volume->unlocking || volume->used_ms >= before_ms)) {
        volume = volume->hh.next;
    }
    return volume;
}

bool shared_uses__any_idle(struct host *host, int64_t before_ms)
{
    struct shared_uses *uses = host->storage->shared_uses;
    pthread_mutex_lock(&uses->lock.mutex);
    const bool any = find_idle(uses, before_ms) != NULL;
    pthread_mutex_unlock(&uses->lock.mutex);
    return any;
}

static bool unlock_volume(const struct host *host, const char *path)
{
    struct error err = ERROR_INIT;
    if (driver__unlock_volume(host, path, &err) != STATUS_OK) {
        log_warn("volume.unlock", "path=%s text=\"%s\"", path, err.text);
        return false;
    }
    return true;
}

bool shared_uses__unlock_idle(struct host *host, int64_t before_ms,
                              bool (*is_attached)(struct host *host, const char *path))
{
    struct shared_uses *uses = host->storage->shared_uses;
    pthread_mutex_lock(&uses->lock.mutex);
    struct shared_volume *volume = find_idle(uses, before_ms);
    if (volume != NULL) {
        volume->unlocking = true;
    }
    pthread_mutex_unlock(&uses->lock.mutex);
    if (volume == NULL) {
        return false;
    }
    const bool unlocked = !is_attached(host, volume->path) && unlock_volume(host, volume->path);
    pthread_mutex_lock(&uses->lock.mutex);
    volume->unlocking = false;
    volume->used_ms = time_mono_ms();
    if (unlocked && volume->requests == 0) {
        HASH_DEL(uses->volumes, volume);
        volume_free(volume);
    }
    pthread_cond_broadcast(&uses->lock.changed);
    pthread_mutex_unlock(&uses->lock.mutex);
    return true;
}
