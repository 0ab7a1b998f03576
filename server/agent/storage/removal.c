/* See removal.h. One thread removes one volume after another, and exits when none is left. The next daemon continues
 * with what remains. */
#include "removal.h"

#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/storage/drivers/layout.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/threads.h"
#include "storage_state.h"
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { RETRY_MS = 15 * 1000, SPACE_WAIT_MS = 120 * 1000, SPACE_POLL_MS = 100 };

/* Returns a dropped volume in this directory that is not in `failed`, or NULL. The caller frees it. */
static char *find_dropped_in(const char *folder, const json_t *failed)
{
    DIR *dir = opendir(folder);
    char *found = NULL;
    for (struct dirent *entry; dir && !found && (entry = readdir(dir));) {
        if (str_prefix(entry->d_name, VOLUME_GONE))
            found = xasprintf("%s/%s", folder, entry->d_name);
        if (found && json_object_get(failed, found)) {
            free(found);
            found = NULL;
        }
    }
    if (dir)
        closedir(dir);
    return found;
}

static char *find_dropped(const struct host *host, const json_t *failed)
{
    char *pools = xasprintf("%s/storage-pools", host->state_dir), *found = NULL;
    DIR *dir = opendir(pools);
    for (struct dirent *entry; dir && !found && (entry = readdir(dir));)
        for (size_t i = 0; host__name_ok(entry->d_name) && i < VOLUME_FOLDERS && !found; i++) {
            char *folder = xasprintf("%s/%s/%s", pools, entry->d_name, volumes__folder(i));
            found = find_dropped_in(folder, failed);
            free(folder);
        }
    if (dir)
        closedir(dir);
    free(pools);
    return found;
}

/* Whether there may be more work. If not, records that the thread has ended. */
static bool should_continue(struct host *host, bool found)
{
    pthread_mutex_lock(&host->storage->removal_lock);
    bool more = !host->stopping && (found || host->storage->removal_again);
    host->storage->removal_again = false;
    host->storage->removal_runs = more;
    pthread_mutex_unlock(&host->storage->removal_lock);
    return more;
}

/* `failed` maps the paths of volumes, which are STATE/storage-pools/POOL/KIND/NAME, to their errors. */
static void report_failures(struct host *host, json_t *failed)
{
    struct arena arena;
    arena_init(&arena);
    struct condition *list = arena_alloc(&arena, (json_object_size(failed) + 1) * sizeof *list);
    size_t count = 0;
    const char *path = NULL;
    json_t *error = NULL;
    json_object_foreach(failed, path, error)
    {
        const char *pool = path + strlen(host->state_dir) + strlen("/storage-pools/");
        list[count++] =
            (struct condition){.kind = WARNING_VOLUME_INCOMPLETE,
                               .object = CONDITION_POOL,
                               .name = arena_printf(&arena, "%.*s", (int)strcspn(pool, "/"), pool),
                               .part = path,
                               .cause = arena_printf(&arena, "The data of a deleted volume is still in %s: %s", path,
                                                     json_string_value(error))};
    }
    conditions_replace(WARNING_VOLUME_INCOMPLETE, false, list, count);
    pthread_mutex_lock(&host->storage->removal_lock);
    host->storage->removal_retry_ms = count > 0 ? time_mono_ms() + RETRY_MS : 0;
    pthread_mutex_unlock(&host->storage->removal_lock);
    arena_clear(&arena);
}

static void removal_main(struct host *host, void *arg)
{
    json_t *failed = json_object(); /* these wait for the next thread */
    bool found;
    do {
        char *path = find_dropped(host, failed);
        struct error err = ERROR_INIT;
        found = path != NULL;
        if (!found) {
            report_failures(host, failed);
        } else if (driver__remove_volume(host, path, &err) && err.code != STATUS_DEADLINE_EXCEEDED) {
            log_warn("volume.remove", "path=%s text=\"%s\"", path, err.text);
            json_object_set_new(failed, path, json_string_nocheck(err.text));
        }
        free(path);
    } while (should_continue(host, found));
    json_decref(failed);
}

void removal__wake(struct host *host)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&host->storage->removal_lock);
    bool runs = host->storage->removal_runs || host->stopping;
    host->storage->removal_runs = true;
    host->storage->removal_again = true;
    pthread_mutex_unlock(&host->storage->removal_lock);
    if (!runs && host__thread(host, removal_main, NULL, &err)) {
        log_warn("volume.remove", "text=\"%s\"", err.text); /* the next removal tries again */
        pthread_mutex_lock(&host->storage->removal_lock);
        host->storage->removal_runs = false;
        pthread_mutex_unlock(&host->storage->removal_lock);
    }
}

void removal__tick(struct host *host)
{
    struct storage_state *storage = host->storage;
    pthread_mutex_lock(&storage->removal_lock);
    const bool due =
        !storage->removal_runs && storage->removal_retry_ms != 0 && time_mono_ms() >= storage->removal_retry_ms;
    if (due)
        storage->removal_retry_ms = 0;
    pthread_mutex_unlock(&storage->removal_lock);
    if (due)
        removal__wake(host);
}

void removal__start(struct host *host)
{
    pthread_mutex_lock(&host->storage->removal_lock);
    host->storage->removal_runs = false;
    pthread_mutex_unlock(&host->storage->removal_lock);
    removal__wake(host);
}

static bool is_half_full(const struct pool *pool)
{
    struct statvfs fs;
    int64_t used = 0, total = 0;
    if (pool->driver->space != NULL) {
        return pool->driver->space(pool, &used, &total, ERROR_IGNORED) == STATUS_OK && used > total / 2;
    }
    return statvfs(pool->folder, &fs) == 0 && fs.f_bavail < fs.f_blocks - fs.f_bfree;
}

static bool is_removing(struct host *host)
{
    pthread_mutex_lock(&host->storage->removal_lock);
    const bool runs = host->storage->removal_runs;
    pthread_mutex_unlock(&host->storage->removal_lock);
    return runs;
}

bool removal__frees_space(const struct pool *pool)
{
    const struct storage_driver *driver = pool->driver;
    return !driver->shared && is_half_full(pool) &&
           (is_removing(pool->host) || (driver->reclaim != NULL && driver->reclaim(pool)));
}

void removal__await_space(const struct pool *pool)
{
    const int64_t until_ms = time_mono_ms() + SPACE_WAIT_MS;
    while (!pool->host->stopping && time_mono_ms() < until_ms && removal__frees_space(pool)) {
        usleep(SPACE_POLL_MS * 1000);
    }
}
