/* See volume_sizes.h. A request for a list leaves its wishes for the threads of the pools (size_survey.c), and reads
 * no disk. */
#include "volume_sizes.h"

#include "copy_space.h"
#include "covey/internal/v1/space.rpc.h"
#include "pools.h"
#include "proto/core/cleanup.h"
#include "removal.h"
#include "size_table.h"
#include "storage_state.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    REFRESH_MS = 50 * 1000, /* the leader asks for each pool's space once a minute */
    RECENT_MS = 90 * 1000,
    LIST_GAP_MS = 5000,   /* between the scans that lists of instances cause */
    MISSING_GAP_MS = 200, /* likewise, if they lack a size */
    WAIT_MS_MAX = 5000,
    FORGET_MS = 2000,
    MS_PER_S = 1000,
};

typedef Covey__Internal__V1__VolumeSizesRequest Request;

/* A pool of a request. */
struct asked_pool {
    struct sized_pool *pool;
    uint64_t scan; /* that the request waits for */
};

struct volume_sizes *volume_sizes__create(void)
{
    struct volume_sizes *sizes = xcalloc(1, sizeof *sizes);
    waitable_lock_init(&sizes->lock);
    return sizes;
}

void volume_sizes__destroy(struct volume_sizes *sizes)
{
    while (sizes->pools != NULL) {
        struct sized_pool *pool = sizes->pools;
        sizes->pools = pool->next;
        size_survey__clear(pool);
        arena_clear(&pool->arena);
        free(pool->name);
        free(pool);
    }
    waitable_lock_destroy(&sizes->lock);
    free(sizes);
}

/* ---- with the lock held ---- */

static struct sized_pool *find_pool(const struct volume_sizes *sizes, const char *name)
{
    struct sized_pool *pool = sizes->pools;
    while (pool != NULL && !str_eq(pool->name, name)) {
        pool = pool->next;
    }
    return pool;
}

static struct sized_volume *find_volume(const struct sized_pool *pool, const char *id)
{
    struct sized_volume *volume = NULL;
    HASH_FIND_STR(pool->volumes, id, volume);
    return volume;
}

static struct sized_pool *update_pool(struct volume_sizes *sizes, const PoolSpec *spec)
{
    struct sized_pool *pool = find_pool(sizes, spec->name);
    if (pool == NULL) {
        pool = xcalloc(1, sizeof *pool);
        pool->name = xstrdup(spec->name);
        arena_init(&pool->arena);
        pool->next = sizes->pools;
        sizes->pools = pool;
    }
    arena_clear(&pool->arena);
    pool->spec = (const PoolSpec *)codec_copy(&spec->base, &pool->arena);
    return pool;
}

/* Scans of many volumes take their time too, so they are rarer. */
static bool was_scanned_within(const struct sized_pool *pool, int64_t ms)
{
    return pool->scan_requested_ms != 0 &&
           time_mono_ms() - pool->scan_requested_ms < MAX(ms, pool->scan_cost_ms * SIZE_TIME_DIVISOR);
}

/* If no thread can be started, the wishes stay for the next request. */
static void request_scan(struct host *host, struct sized_pool *pool, bool everything)
{
    pool->requested++;
    if (everything) {
        pool->wishes.everything = true;
        pool->scan_requested_ms = time_mono_ms();
    }
    if (!pool->has_thread && !host->stopping) {
        pool->has_thread = host__thread(host, size_survey__run, pool, ERROR_IGNORED) == STATUS_OK;
    }
    pthread_cond_broadcast(&host->storage->sizes->lock.changed);
}

static bool has_size(const struct sized_volume *volume)
{
    return volume->counted.bytes >= 0 || volume->is_measured;
}

static struct sized_volume *find_in_any(const struct asked_pool *pools, size_t count, const char *id)
{
    struct sized_volume *volume = NULL;
    for (size_t i = 0; i < count && volume == NULL; i++) {
        volume = find_volume(pools[i].pool, id);
    }
    return volume;
}

static bool lacks_size(const struct asked_pool *pools, const Request *request)
{
    for (size_t i = 0; i < request->n_ids; i++) {
        const struct sized_volume *volume = find_in_any(pools, request->n_pools, request->ids[i]);
        if (volume == NULL || !has_size(volume)) {
            return true;
        }
    }
    return false;
}

static void ask_for_recent(struct host *host, struct asked_pool *asked, bool is_missing)
{
    struct sized_pool *pool = asked->pool;
    const bool waits = is_missing || !was_scanned_within(pool, RECENT_MS);
    /* A volume that is nowhere, or a pool that hangs, must not delay every list. */
    if (pool->scanned == pool->requested && !was_scanned_within(pool, is_missing ? MISSING_GAP_MS : LIST_GAP_MS)) {
        pool->wishes.missing = true;
        request_scan(host, pool, true);
        asked->scan = waits ? pool->requested : 0;
    }
}

static void ask_for_current(struct host *host, struct asked_pool *asked, const Request *request)
{
    struct size_wishes *wishes = &asked->pool->wishes;
    wishes->all = wishes->all || request->n_ids == 0;
    if (wishes->ids == NULL) {
        wishes->ids = json_object();
    }
    for (size_t i = 0; i < request->n_ids; i++) {
        if (host__name_ok(request->ids[i])) {
            json_object_set_new(wishes->ids, request->ids[i], json_true());
        }
    }
    request_scan(host, asked->pool, request->n_ids == 0);
    asked->scan = asked->pool->requested;
}

static bool is_worth_waiting(const struct volume_sizes *sizes, const struct asked_pool *pools, const Request *request)
{
    for (size_t i = 0; i < request->n_pools; i++) {
        const struct sized_pool *pool = pools[i].pool;
        if (pools[i].scan == 0 || !pool->has_thread) {
            continue;
        }
        if (pool->scanned < pools[i].scan) {
            return true;
        }
        for (const struct size_job *job = pool->jobs; job != NULL; job = job->next) {
            if (size_survey__ends_soon(sizes, job)) {
                return true;
            }
        }
    }
    return false;
}

static struct size_figure first_known(struct size_figure first, struct size_figure second)
{
    return first.bytes >= 0 ? first : second;
}

/* With `of_pool`, the age is that of the space in the pool, and otherwise that of the files. */
static void add_volume(Covey__Internal__V1__VolumeSizes *out, const struct sized_volume *volume, bool of_pool,
                       struct arena *arena)
{
    const struct size_figure files = first_known(volume->counted, volume->measured);
    const struct size_figure taken = first_known(volume->reported, first_known(volume->measured, volume->counted));
    const struct size_figure dated = of_pool ? taken : files;
    Covey__Internal__V1__VolumeSize *size = arena_alloc(arena, sizeof *size);
    covey__internal__v1__volume_size__init(size);
    size->kind = (uint32_t)volume->kind;
    size->id = arena_strdup(arena, volume->id);
    size->bytes = files.bytes;
    size->disk_bytes = volume->disk_bytes;
    size->pool_bytes = taken.bytes;
    size->age_seconds = dated.bytes >= 0 ? (time_mono_ms() - dated.taken_ms) / MS_PER_S : 0;
    size->shared = volume->shared;
    size->measuring = volume->job != NULL;
    out->volumes = arena_grow(arena, out->volumes, out->n_volumes, sizeof(void *));
    out->volumes[out->n_volumes++] = size;
}

static void answer(const struct asked_pool *pools, const Request *request, Covey__Internal__V1__VolumeSizes *out,
                   struct arena *arena)
{
    for (size_t i = 0; i < request->n_pools; i++) {
        const struct sized_pool *pool = pools[i].pool;
        out->measuring = out->measuring || pool->scanned < pools[i].scan;
        out->shares_data = out->shares_data || pool->shares_data;
        for (const struct sized_volume *one = pool->volumes; request->n_ids == 0 && one != NULL; one = one->hh.next) {
            add_volume(out, one, true, arena);
        }
    }
    for (size_t i = 0; i < request->n_ids; i++) {
        const struct sized_volume *one = find_in_any(pools, request->n_pools, request->ids[i]);
        if (one != NULL) {
            add_volume(out, one, false, arena);
        }
    }
}

/* ---- entry points ---- */

static int check_request(const Request *request, struct error *err)
{
    for (size_t i = 0; i < request->n_pools; i++) {
        if (!host__name_ok(request->pools[i]->name)) {
            return error_invalid(err, "pools", "Invalid storage pool name");
        }
    }
    return STATUS_OK;
}

static int list_volume_sizes(struct rpc_call *call, const Request *request, Covey__Internal__V1__VolumeSizes **response,
                             struct error *err, void *ud)
{
    struct host *host = ud;
    struct volume_sizes *sizes = host->storage->sizes;
    struct arena *arena = rpc_arena(call);
    const int64_t until_ms = time_mono_ms() + MAX(MIN(request->wait_ms, WAIT_MS_MAX), 0);
    if (check_request(request, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct asked_pool *pools = arena_alloc(arena, (request->n_pools + 1) * sizeof *pools);
    *response = arena_alloc(arena, sizeof **response);
    covey__internal__v1__volume_sizes__init(*response);
    pthread_mutex_lock(&sizes->lock.mutex);
    for (size_t i = 0; i < request->n_pools; i++) {
        pools[i].pool = update_pool(sizes, request->pools[i]);
    }
    const bool is_missing = request->recent && lacks_size(pools, request);
    for (size_t i = 0; i < request->n_pools; i++) {
        if (request->recent) {
            ask_for_recent(host, &pools[i], is_missing);
        } else {
            ask_for_current(host, &pools[i], request);
        }
    }
    while (time_mono_ms() < until_ms && is_worth_waiting(sizes, pools, request)) {
        waitable_lock_wait(&sizes->lock, until_ms - time_mono_ms());
    }
    answer(pools, request, *response, arena);
    pthread_mutex_unlock(&sizes->lock.mutex);
    return STATUS_OK;
}

static int get_free_space(struct rpc_call *call, const Covey__Internal__V1__FreeSpaceRequest *request,
                          Covey__Internal__V1__FreeSpace **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__V1__StoragePoolResources *resources = NULL;
    if (request->pool == NULL) {
        return error_invalid(err, "pool", "The storage pool is required");
    }
    if (pools__resources(ud, request->pool, arena, &resources, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(arena, sizeof **response);
    covey__internal__v1__free_space__init(*response);
    (*response)->bytes = (int64_t)(resources->space->total - MIN(resources->space->used, resources->space->total));
    if ((*response)->bytes >= request->wanted_bytes) {
        return STATUS_OK;
    }
    struct pool pool;
    const int status = pool__open(ud, request->pool, &pool, err);
    (*response)->grows = status == STATUS_OK && (removal__frees_space(&pool) || copy_space__has_streams(&pool));
    (*response)->compresses = status == STATUS_OK && copy_space__compresses(&pool);
    pool__close(&pool);
    return status;
}

static int measure_copy(struct rpc_call *call, const Covey__Internal__V1__CopySizeRequest *request,
                        Covey__Internal__V1__CopySize **response, struct error *err, void *ud)
{
    AUTO(pool__close) struct pool pool = {0};
    char **ids = (char **)arena_alloc(rpc_arena(call), (request->n_snapshots + 1) * sizeof(char *));
    bool is_valid = request->pool != NULL;
    for (size_t i = 0; i <= request->n_snapshots; i++) {
        ids[i] = i < request->n_snapshots ? request->snapshots[i] : request->id;
        is_valid = is_valid && host__name_ok(ids[i]);
    }
    if (!is_valid) {
        return error_invalid(err, "id", "The storage pool and the IDs of the volumes are required");
    }
    if (pool__open(ud, request->pool, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__copy_size__init(*response);
    (*response)->bytes = copy_space__measure(&pool, ids, request->n_snapshots + 1, (enum copy_sharing)request->sharing,
                                             MIN(request->wait_ms, WAIT_MS_MAX));
    return STATUS_OK;
}

void volume_sizes__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_SpaceAgent, ListVolumeSizes, list_volume_sizes),
                                                  RPC_METHOD(Internal_SpaceAgent, GetFreeSpace, get_free_space),
                                                  RPC_METHOD(Internal_SpaceAgent, MeasureCopy, measure_copy)};
    rpc_bind("covey.internal.v1.SpaceAgent", bindings, countof(bindings), host);
}

void volume_sizes__refresh(struct host *host, const PoolSpec *spec)
{
    struct volume_sizes *sizes = host->storage->sizes;
    const struct storage_driver *driver = driver__of_pool(spec, ERROR_IGNORED);
    if (driver == NULL || !size_survey__has_jobs(driver)) {
        return; /* all its sizes are read on request */
    }
    pthread_mutex_lock(&sizes->lock.mutex);
    struct sized_pool *pool = update_pool(sizes, spec);
    if (!was_scanned_within(pool, REFRESH_MS)) {
        request_scan(host, pool, true);
    }
    pthread_mutex_unlock(&sizes->lock.mutex);
}

void volume_sizes__note_use(struct host *host, const char *pool, const char *path)
{
    struct volume_sizes *sizes = host->storage->sizes;
    pthread_mutex_lock(&sizes->lock.mutex);
    const struct sized_pool *table = find_pool(sizes, pool);
    struct sized_volume *volume = table != NULL ? find_volume(table, strrchr(path, '/') + 1) : NULL;
    if (volume != NULL) {
        volume->used_ms = time_mono_ms();
    }
    pthread_mutex_unlock(&sizes->lock.mutex);
}

void volume_sizes__forget(struct host *host, const char *pool)
{
    struct volume_sizes *sizes = host->storage->sizes;
    const int64_t until_ms = time_mono_ms() + FORGET_MS;
    pthread_mutex_lock(&sizes->lock.mutex);
    struct sized_pool *table = find_pool(sizes, pool);
    if (table != NULL && table->has_thread) {
        table->is_forgotten = true;
        pthread_cond_broadcast(&sizes->lock.changed);
    } else if (table != NULL) {
        size_survey__clear(table);
    }
    while (table != NULL && table->is_forgotten && time_mono_ms() < until_ms) {
        waitable_lock_wait(&sizes->lock, until_ms - time_mono_ms());
    }
    pthread_mutex_unlock(&sizes->lock.mutex);
}
