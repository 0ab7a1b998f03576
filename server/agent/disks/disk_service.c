/* See disk_service.h. Each pool is inspected on a thread of its own, so a hung disk delays only its own pools. */
#include "disk_service.h"

#include "covey/internal/v1/disks.rpc.h"
#include "inspection.h"
#include "readings.h"
#include "records.h"
#include "scrub.h"
#include "server/agent/storage/drivers/lvm.h"
#include "server/agent/storage/drivers/zfs.h"
#include "server/agent/storage/pools.h"
#include "server/agent/system/host_context.h"

#include <limits.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>

#define NO_ANSWER "a disk or a program does not answer"

enum { ANSWER_MS = 4000 };

/* What is inspected. It outlives the request. */
struct subject {
    char directory[PATH_MAX];
    char pool[NAME_MAX + 1]; /* "" for the state directory */
    char volume_group[NAME_MAX + 1], dataset[NAME_MAX + 1];
    bool fresh;
};

/* The directory of a pool that is not mounted is on another disk. On a dead disk, its marker may be unreadable. */
static bool is_present(const struct subject *subject)
{
    PoolSpec spec = COVEY__INTERNAL__V1__POOL_SPEC__INIT;
    spec.name = (char *)subject->pool;
    const struct pool pool = {.spec = &spec, .folder = (char *)subject->directory};
    return str_empty(subject->pool) || disks__mounted(subject->directory) ||
           pool__there(&pool, ERROR_IGNORED) == STATUS_OK;
}

static const ProtobufCMessage *inspect(const void *argument, struct arena *arena)
{
    const struct subject *subject = argument;
    struct inspection in;
    inspection_begin(&in, "", arena);
    in.fresh = subject->fresh;
    if (!str_empty(subject->volume_group)) {
        lvm_inspect(&in, subject->volume_group);
    } else if (!str_empty(subject->dataset)) {
        zfs_inspect(&in, subject->dataset);
    } else if (is_present(subject)) {
        inspect_path(&in, subject->directory);
    } else {
        in.report->health->error = "the pool is not mounted";
        in.report->incomplete = true;
    }
    /* Without an answer from LVM or ZFS, sysfs still leads to the disks. */
    if (in.report->incomplete && !str_empty(subject->volume_group) && is_present(subject)) {
        inspect_path(&in, subject->directory);
    }
    inspection_end(&in);
    return &in.report->base;
}

/* Returns the key of the reading, or NULL with an error. `spec` is NULL for the state directory. */
static const char *start_inspection(struct host *host, const PoolSpec *spec, bool fresh, struct arena *arena,
                                    struct error *err)
{
    struct subject *subject = arena_alloc(arena, sizeof *subject);
    subject->fresh = fresh;
    snprintf(subject->directory, sizeof subject->directory, "%s", host->state_dir);
    if (spec != NULL) {
        if (!host__name_ok(spec->name)) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage pool name");
            return NULL;
        }
        const struct storage_driver *driver = driver__of_pool(spec, err);
        if (driver == NULL) {
            return NULL;
        }
        char *directory = driver->folder(host, spec);
        snprintf(subject->directory, sizeof subject->directory, "%s", directory);
        free(directory);
        snprintf(subject->pool, sizeof subject->pool, "%s", spec->name);
        if (str_eq(driver->name, "lvm")) {
            snprintf(subject->volume_group, sizeof subject->volume_group, "%s", lvm__group(host, spec));
        } else if (str_eq(driver->name, "zfs")) {
            snprintf(subject->dataset, sizeof subject->dataset, "%s", zfs__root(host, spec));
        }
    }
    const char *key = arena_printf(arena, "directory %s", subject->directory);
    reading_start(key, inspect, subject, sizeof *subject, 0);
    return key;
}

/* A late inspection leaves the faults of the previous one, but no claim that the disks are healthy. Faults thus also
 * end on a host whose programs are always slow. */
static DiskReport *await_inspection(const char *key, int64_t deadline_ms, struct arena *arena)
{
    bool is_late = false;
    DiskReport *report = (DiskReport *)reading_await(key, deadline_ms, &is_late, arena);
    if (report == NULL) {
        struct inspection empty;
        inspection_begin(&empty, "", arena);
        report = empty.report;
        report->incomplete = true;
    }
    if (is_late) {
        report->scrubbing = NULL;
        report->health->error = NO_ANSWER;
        if (str_empty(report->health->state) || str_eq(report->health->state, "healthy")) {
            report->health->state = "unknown";
        }
    }
    return report;
}

static bool has_seen_all(const Covey__Internal__V1__DiskReports *all)
{
    for (size_t i = 0; i < all->n_reports; i++) {
        if (all->reports[i]->incomplete || str_eq(all->reports[i]->health->error, NO_ANSWER)) {
            return false;
        }
    }
    return true;
}

static int inspect_disks(struct rpc_call *call, const Covey__Internal__V1__InspectDisksRequest *request,
                         Covey__Internal__V1__DiskReports **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const int64_t deadline_ms = time_mono_ms() + ANSWER_MS;
    const size_t count = request->n_pools + (request->state_directory ? 1 : 0);
    const char **keys = arena_alloc(arena, (count + 1) * sizeof *keys);
    for (size_t i = 0; i < count; i++) {
        keys[i] = start_inspection(ud, i < request->n_pools ? request->pools[i] : NULL, request->fresh, arena, err);
        if (keys[i] == NULL) {
            return (int)err->code;
        }
    }
    Covey__Internal__V1__DiskReports *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__disk_reports__init(out);
    out->reports = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (out->n_reports = 0; out->n_reports < count; out->n_reports++) {
        out->reports[out->n_reports] = await_inspection(keys[out->n_reports], deadline_ms, arena);
    }
    if (request->state_directory && has_seen_all(out)) {
        records_prune();
    }
    *response = out;
    return STATUS_OK;
}

static int start_scrub(struct rpc_call *call, const Covey__Internal__V1__StartScrubRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct pool pool;
    int status = pool__open(ud, request->pool, &pool, err);
    if (status == STATUS_OK) {
        status = scrub_start(pool.folder, request->resume, err);
    }
    pool__close(&pool);
    return status;
}

void disk_service__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_DiskAgent, InspectDisks, inspect_disks),
                                                  RPC_METHOD(Internal_DiskAgent, StartScrub, start_scrub)};
    records_open(host->state_dir);
    rpc_bind("covey.internal.v1.DiskAgent", bindings, countof(bindings), host);
}
