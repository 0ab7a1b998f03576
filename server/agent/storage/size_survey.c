/* Measures the volumes of one pool. A scan reads what the file system knows at once, and starts a job for each other
 * volume that is due. The jobs take turns in short steps, so that a large volume delays no other. */
#include "size_table.h"

#include "bases.h"
#include "disk.h"
#include "proto/core/cleanup.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/model/syntax.h"
#include "storage_state.h"
#include "tree_size.h"
#include "volumes.h"

#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <utlist.h>

enum {
    STEP_MS = 10,
    PAUSE_MS_MAX = 250,    /* the host's stop is noticed this soon */
    COMMIT_MS = 30 * 1000, /* a driver's generation and count can be this old */
    LINGER_MS = 60 * 1000, /* a use may go on for this long after it was noted */
    REPORT_GAP_MS = 10 * 1000,
    US_PER_MS = 1000,
    KIND_ROOT = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT,
    KIND_CUSTOM = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM,
    KIND_SNAPSHOT = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT,
};

/* One scan. */
struct survey {
    struct volume_sizes *sizes;
    struct sized_pool *table;
    struct size_wishes wishes;
    struct arena arena;
    struct pool pool;
    json_t *running; /* its keys are the root volumes of running instances */
    json_t *seen;    /* its keys are the volumes that the scan or the report has found */
    bool shares_data;
};

/* What a scan has read about a volume. */
struct sighting {
    const char *path, *id;
    size_t kind;
    uint64_t identity, generation;
    int64_t bytes, disk_bytes;
    bool needs_job;
};

static int64_t clock_us(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * US_PER_MS * US_PER_MS + now.tv_nsec / US_PER_MS;
}

static bool is_frozen(size_t kind)
{
    return kind != KIND_ROOT && kind != KIND_CUSTOM;
}

/* The name of an unpacked image is longer than that of any other volume. */
static bool is_volume_name(const char *name)
{
    return plain_name_valid(name, NAME_MAX);
}

/* ---- the table; the caller holds the lock ---- */

static void end_job(struct sized_pool *pool, struct sized_volume *volume)
{
    struct size_job *job = volume->job;
    if (job != NULL) {
        DL_DELETE(pool->jobs, job); // NOLINT(clang-analyzer-core.NullDereference): it misreads utlist
        tree_size__destroy(job->tree);
        free(job->path);
        free(job);
        volume->job = NULL;
    }
}

static struct sized_volume *find_or_add(struct sized_pool *pool, size_t kind, const char *id)
{
    struct sized_volume *volume = NULL;
    HASH_FIND_STR(pool->volumes, id, volume);
    if (volume == NULL) {
        volume = xcalloc(1, sizeof *volume);
        volume->id = xstrdup(id);
        volume->kind = kind;
        volume->counted.bytes = volume->measured.bytes = volume->reported.bytes = volume->disk_bytes = -1;
        volume->begun_ms = time_mono_ms();
        HASH_ADD_KEYPTR(hh, pool->volumes, volume->id, strlen(volume->id), volume);
    }
    return volume;
}

static void remove_absent(struct sized_pool *pool)
{
    struct sized_volume *volume = pool->volumes;
    HASH_CLEAR(hh, pool->volumes); /* leaves the elements linked */
    while (volume != NULL) {
        struct sized_volume *next = volume->hh.next;
        if (volume->is_local || volume->is_reported) {
            HASH_ADD_KEYPTR(hh, pool->volumes, volume->id, strlen(volume->id), volume);
        } else {
            end_job(pool, volume);
            free(volume->id);
            free(volume);
        }
        volume = next;
    }
}

void size_survey__clear(struct sized_pool *pool)
{
    for (struct sized_volume *volume = pool->volumes; volume != NULL; volume = volume->hh.next) {
        volume->is_local = volume->is_reported = false;
    }
    remove_absent(pool);
    json_decref(pool->wishes.ids);
    pool->wishes = (struct size_wishes){0};
    pool->scanned = pool->requested;
    pool->scan_requested_ms = pool->next_report_ms = 0;
}

/* ---- scans ---- */

static void start_job(const struct survey *survey, struct sized_volume *volume, const struct sighting *seen,
                      bool wants_latest)
{
    struct size_job *job = xcalloc(1, sizeof *job);
    job->path = xstrdup(seen->path);
    job->tree = survey->pool.driver->volume_count == NULL ? tree_size__create(seen->path) : NULL;
    job->wants_latest = wants_latest;
    job->volume = volume;
    DL_APPEND(survey->table->jobs, job);
    volume->job = job;
    volume->is_measured = true;
    volume->begun_ms = time_mono_ms();
    volume->movement = survey->table->movement;
    volume->generation = seen->generation;
}

/* Nothing records who writes to a custom volume, so it always counts as in use. */
static void start_job_if_due(const struct survey *survey, struct sized_volume *volume, const struct sighting *seen)
{
    const int64_t now_ms = time_mono_ms();
    const struct size_evidence evidence = {
        .is_frozen = is_frozen(seen->kind),
        .is_measured = volume->is_measured,
        .is_wanted = survey->wishes.all || json_object_get(survey->wishes.ids, seen->id) != NULL ||
                     (survey->wishes.missing && !is_frozen(seen->kind) && !volume->is_measured),
        .is_in_use = (seen->kind == KIND_CUSTOM && volume->is_measured) ||
                     (volume->used_ms != 0 && volume->used_ms >= volume->begun_ms - LINGER_MS),
        .has_generation = seen->generation != 0,
        .has_changed = seen->generation != volume->generation,
        .bytes = volume->measured.bytes,
        .moved_bytes = survey->table->movement - volume->movement,
        .age_ms = now_ms - volume->begun_ms,
        .cost_ms = volume->cost_ms};
    const enum size_verdict verdict = size_rules__decide(&evidence);
    if (verdict == SIZE_DUE) {
        start_job(survey, volume, seen, evidence.is_wanted && (evidence.is_in_use || seen->kind == KIND_CUSTOM));
    } else if (verdict == SIZE_UNCHANGED) {
        const bool may_lag = evidence.has_generation && evidence.is_in_use;
        volume->measured.taken_ms = MAX(volume->measured.taken_ms, may_lag ? now_ms - COMMIT_MS : now_ms);
    }
}

static void record(struct survey *survey, const struct sighting *seen)
{
    pthread_mutex_lock(&survey->sizes->lock.mutex);
    struct sized_volume *volume = find_or_add(survey->table, seen->kind, seen->id);
    volume->is_local = true;
    volume->counted = (struct size_figure){seen->bytes, time_mono_ms()};
    volume->disk_bytes = seen->disk_bytes;
    if (!volume->is_reported) {
        volume->shared = survey->shares_data && is_frozen(seen->kind);
    }
    if (json_object_get(survey->running, seen->id) != NULL) {
        volume->used_ms = time_mono_ms();
    }
    if (volume->identity != seen->identity || !seen->needs_job) {
        end_job(survey->table, volume);
        volume->identity = seen->identity;
        volume->is_measured = false;
        volume->measured.bytes = -1;
    }
    if (seen->needs_job && volume->job == NULL) {
        start_job_if_due(survey, volume, seen);
    }
    pthread_mutex_unlock(&survey->sizes->lock.mutex);
}

bool size_survey__has_jobs(const struct storage_driver *driver)
{
    return driver->volume_sizes == NULL && !driver->shared;
}

static void scan_volume(struct survey *survey, size_t kind, const char *id)
{
    const struct storage_driver *driver = survey->pool.driver;
    AUTO(free_memory) char *path = xasprintf("%s/%s/%s", survey->pool.folder, volumes__folder(kind), id);
    struct statx info;
    if (statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, STATX_TYPE | STATX_INO | STATX_BTIME, &info) != 0 ||
        !S_ISDIR(info.stx_mode)) {
        return; /* a link by name, or a volume that has just been removed */
    }
    struct sighting seen = {.path = path,
                            .id = id,
                            .kind = kind,
                            .identity = info.stx_ino ^ ((uint64_t)info.stx_btime.tv_nsec << 32U),
                            .bytes = driver->volume_used != NULL ? driver->volume_used(path) : -1,
                            .disk_bytes = is_frozen(kind) ? -1 : disk__used(path)};
    if (driver->shared && raw_image__exists(path)) {
        seen.bytes = seen.disk_bytes; /* the volume's file system has only a stand-in */
    }
    /* A quota does not count nested volumes. */
    seen.needs_job = size_survey__has_jobs(driver) &&
                     (seen.bytes < 0 || (driver->volume_needs_freeze != NULL && driver->volume_needs_freeze(path)));
    if (seen.needs_job && driver->volume_generation != NULL && !is_frozen(kind)) {
        seen.generation = driver->volume_generation(path);
    }
    json_object_set_new_nocheck(survey->seen, id, json_true());
    record(survey, &seen);
}

static void scan_kind(struct survey *survey, size_t kind)
{
    const char *path = arena_printf(&survey->arena, "%s/%s", survey->pool.folder, volumes__folder(kind));
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOATIME);
    DIR *directory = fd >= 0 ? fdopendir(fd) : NULL;
    if (directory == NULL) {
        close_descriptor(&fd);
        return; /* its volumes have no size */
    }
    for (const struct dirent *entry; !survey->pool.host->stopping && (entry = readdir(directory)) != NULL;) {
        /* The base of a stream has the same data as its volume. */
        const bool is_listed = !bases__is_name(entry->d_name) || bases__owner(entry->d_name, BASE_BACKUP) != NULL;
        if (entry->d_type != DT_LNK && is_volume_name(entry->d_name) && is_listed) {
            scan_volume(survey, kind, entry->d_name);
        }
    }
    closedir(directory);
}

static void note_pool(struct survey *survey)
{
    struct host *host = survey->pool.host;
    struct statvfs fs;
    registry__lock(host);
    for (const struct instance *one = instances__first(host); one != NULL; one = one->hh.next) {
        if (instances__alive(one->status)) {
            json_object_set_new_nocheck(survey->running, one->volume[0] != '\0' ? one->volume : one->key, json_true());
        }
    }
    registry__unlock(host);
    if (statvfs(survey->pool.folder, &fs) == 0) {
        const int64_t used = (int64_t)((fs.f_blocks - fs.f_bfree) * fs.f_frsize);
        survey->table->movement += llabs(used - survey->table->used_bytes);
        survey->table->used_bytes = used;
    }
}

static void scan_local_volumes(struct survey *survey)
{
    note_pool(survey);
    if (survey->wishes.everything) {
        for (size_t kind = 0; kind < VOLUME_FOLDERS; kind++) {
            scan_kind(survey, kind);
        }
        return;
    }
    for (void *at = json_object_iter(survey->wishes.ids); at != NULL;
         at = json_object_iter_next(survey->wishes.ids, at)) {
        scan_volume(survey, KIND_ROOT, json_object_iter_key(at));
        scan_volume(survey, KIND_CUSTOM, json_object_iter_key(at));
        scan_volume(survey, KIND_SNAPSHOT, json_object_iter_key(at));
    }
}

/* Forgets the figures of the volumes that the scan has looked for and not found. */
static void end_scan(struct survey *survey)
{
    pthread_mutex_lock(&survey->sizes->lock.mutex);
    survey->table->shares_data = survey->shares_data;
    for (struct sized_volume *volume = survey->table->volumes; volume != NULL; volume = volume->hh.next) {
        const bool was_sought = survey->wishes.everything || json_object_get(survey->wishes.ids, volume->id) != NULL;
        if (was_sought && json_object_get(survey->seen, volume->id) == NULL) {
            volume->is_local = false;
            volume->counted.bytes = volume->disk_bytes = -1;
        }
    }
    remove_absent(survey->table);
    pthread_mutex_unlock(&survey->sizes->lock.mutex);
}

/* ---- the driver's report ---- */

static void take_reported(void *ud, size_t kind, const char *id, int64_t bytes, bool shared)
{
    struct survey *survey = ud;
    if (bytes < 0 || !is_volume_name(id)) {
        return;
    }
    json_object_set_new_nocheck(survey->seen, id, json_true());
    pthread_mutex_lock(&survey->sizes->lock.mutex);
    struct sized_volume *volume = find_or_add(survey->table, kind, id);
    volume->is_reported = true;
    volume->reported = (struct size_figure){bytes, time_mono_ms()};
    volume->shared = shared;
    pthread_mutex_unlock(&survey->sizes->lock.mutex);
}

/* After a failure, the earlier figures stay and show their age. */
static void ask_driver(struct survey *survey)
{
    const int64_t begun_ms = time_mono_ms();
    const struct size_receiver receiver = {take_reported, survey};
    struct error err = ERROR_INIT;
    json_object_clear(survey->seen);
    const int status = survey->pool.driver->volume_sizes(&survey->pool, &receiver, &err);
    if (status != STATUS_OK) {
        log_info("pool.sizes", "pool=%s error=\"%s\"", survey->table->name, err.text);
    }
    const int64_t cost_ms = time_mono_ms() - begun_ms;
    pthread_mutex_lock(&survey->sizes->lock.mutex);
    survey->table->next_report_ms =
        begun_ms + MAX(cost_ms * SIZE_TIME_DIVISOR, status != STATUS_OK ? REPORT_GAP_MS : 0);
    for (struct sized_volume *volume = survey->table->volumes; volume != NULL; volume = volume->hh.next) {
        if (status == STATUS_OK && json_object_get(survey->seen, volume->id) == NULL) {
            volume->is_reported = false;
            volume->reported.bytes = -1;
        }
    }
    remove_absent(survey->table);
    pthread_mutex_unlock(&survey->sizes->lock.mutex);
}

/* Takes the pool's wishes, and releases the lock meanwhile. Returns the driver, or NULL. */
static const struct storage_driver *scan(struct host *host, struct sized_pool *table)
{
    struct survey survey = {.sizes = host->storage->sizes,
                            .table = table,
                            .wishes = table->wishes,
                            .running = json_object(),
                            .seen = json_object()};
    const uint64_t number = table->requested;
    const int64_t cpu_us = clock_us(CLOCK_THREAD_CPUTIME_ID);
    const bool wants_report = survey.wishes.all && time_mono_ms() >= table->next_report_ms;
    arena_init(&survey.arena);
    const PoolSpec *spec = (const PoolSpec *)codec_copy(&table->spec->base, &survey.arena);
    const struct storage_driver *driver = driver__of_pool(spec, ERROR_IGNORED);
    table->wishes = (struct size_wishes){0};
    pthread_mutex_unlock(&survey.sizes->lock.mutex);

    /* Measuring mounts nothing. A pool that is not available has no sizes. */
    survey.pool = (struct pool){.host = host, .spec = spec, .driver = driver};
    survey.pool.folder = driver != NULL ? driver->folder(host, spec) : NULL;
    const bool is_there = driver != NULL && pool__there(&survey.pool, ERROR_IGNORED) == STATUS_OK;
    survey.shares_data = is_there && (pool__clones(&survey.pool) || driver->volume_snapshot != NULL);
    if (is_there && !driver->concurrent) {
        scan_local_volumes(&survey);
    }
    end_scan(&survey);
    if (is_there && wants_report && driver->volume_sizes != NULL) {
        ask_driver(&survey);
    }
    pool__close(&survey.pool);
    json_decref(survey.wishes.ids);
    json_decref(survey.running);
    json_decref(survey.seen);
    arena_clear(&survey.arena);

    pthread_mutex_lock(&survey.sizes->lock.mutex);
    table->scanned = number;
    if (survey.wishes.everything) {
        table->scan_cost_ms = (clock_us(CLOCK_THREAD_CPUTIME_ID) - cpu_us) / US_PER_MS;
    }
    return driver;
}

/* ---- jobs ---- */

static bool is_long(const struct size_job *job)
{
    return job->spent_us >= (int64_t)SIZE_SHORT_MS * US_PER_MS;
}

static int64_t wait_ms(const struct volume_sizes *sizes, const struct size_job *job)
{
    return size_budget__wait_ms(&sizes->budget, clock_us(CLOCK_MONOTONIC), is_long(job));
}

bool size_survey__ends_soon(const struct volume_sizes *sizes, const struct size_job *job)
{
    return !is_long(job) && wait_ms(sizes, job) == 0;
}

static bool count_step(const struct storage_driver *driver, struct size_job *job, int64_t *bytes)
{
    const int64_t until_ms = time_mono_ms() + STEP_MS;
    do {
        if (!driver->volume_count(job->path, &job->count)) {
            *bytes = -1;
            return true;
        }
    } while (!job->count.done && time_mono_ms() < until_ms);
    *bytes = job->count.bytes;
    return job->count.done;
}

/* Releases the lock meanwhile. */
static void take_step(struct volume_sizes *sizes, struct sized_pool *pool, const struct storage_driver *driver,
                      struct size_job *job)
{
    struct sized_volume *volume = job->volume;
    int64_t bytes = -1;
    pthread_mutex_unlock(&sizes->lock.mutex);
    const int64_t begun_us = clock_us(CLOCK_MONOTONIC);
    const bool counts = job->tree == NULL;
    const bool done = counts ? count_step(driver, job, &bytes) : tree_size__step(job->tree, STEP_MS, &bytes);
    const int64_t ended_us = clock_us(CLOCK_MONOTONIC);
    pthread_mutex_lock(&sizes->lock.mutex);
    size_budget__spend(&sizes->budget, ended_us, ended_us - begun_us, is_long(job));
    job->spent_us += ended_us - begun_us;
    DL_DELETE(pool->jobs, job);
    DL_APPEND(pool->jobs, job);
    if (!done) {
        return;
    }
    volume->measured = (struct size_figure){bytes, volume->begun_ms};
    volume->cost_ms = job->spent_us / US_PER_MS;
    if (counts && (bytes < 0 || (job->wants_latest && volume->cost_ms < STEP_MS))) {
        job->tree = tree_size__create(job->path);
    } else {
        end_job(pool, volume);
    }
}

/* Returns the first job that the budget allows, or else NULL and the time until one is. */
static struct size_job *next_job(const struct volume_sizes *sizes, const struct sized_pool *pool, int64_t *pause_ms)
{
    *pause_ms = size_budget__wait_ms(&sizes->budget, clock_us(CLOCK_MONOTONIC), false);
    if (*pause_ms > 0) {
        return NULL;
    }
    for (struct size_job *job = pool->jobs; job != NULL; job = job->next) {
        *pause_ms = wait_ms(sizes, job);
        if (*pause_ms == 0) {
            return job;
        }
    }
    return NULL;
}

void size_survey__run(struct host *host, void *pool)
{
    struct volume_sizes *sizes = host->storage->sizes;
    struct sized_pool *table = pool;
    const struct storage_driver *driver = NULL;
    bool has_scanned = false; /* scans and steps alternate, so that neither starves */
    pthread_mutex_lock(&sizes->lock.mutex);
    while (!host->stopping && !table->is_forgotten && (table->scanned != table->requested || table->jobs != NULL)) {
        int64_t pause_ms = 0;
        struct size_job *job = driver != NULL ? next_job(sizes, table, &pause_ms) : NULL;
        if (table->scanned != table->requested && (job == NULL || !has_scanned)) {
            driver = scan(host, table);
            has_scanned = true;
        } else if (job != NULL) {
            take_step(sizes, table, driver, job);
            has_scanned = false;
        } else {
            waitable_lock_wait(&sizes->lock, driver != NULL ? MIN(pause_ms, PAUSE_MS_MAX) : PAUSE_MS_MAX);
            continue;
        }
        pthread_cond_broadcast(&sizes->lock.changed);
    }
    if (host->stopping || table->is_forgotten) {
        size_survey__clear(table);
    }
    table->has_thread = table->is_forgotten = false;
    pthread_cond_broadcast(&sizes->lock.changed);
    pthread_mutex_unlock(&sizes->lock.mutex);
}
