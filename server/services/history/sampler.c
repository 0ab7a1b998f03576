/* Measures the host and its running instances once a minute, and stores the rates since the previous measurement. */
#include "history.h"

#include "proto/core/speedup.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/mounts.h"
#include "server/core/base/daemon.h"
#include "server/model/instances/metrics.h"

#include "proto/core/time_units.h"
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    INTERVAL_MS = 60000,
    SWEEP_EVERY = 60,            /* passes */
    FORMER_INSTANCES_MAX = 2000, /* files that are kept besides those of running instances */
    NAME_LENGTH = 32,
};

struct measurement {
    double values[QUANTITIES];
    int64_t taken_ms; /* 0 before the first */
};

struct tracked {
    int64_t pid; /* a restart changes it, and resets the counters */
    char *path;
    uint64_t pass; /* the last one that saw the instance */
    struct measurement last;
    UT_hash_handle hh;
};

struct sampler {
    struct measurement host;
    struct tracked *instances;
    uint64_t pass;
    struct error err; /* the last failure of this pass */
    bool failed, was_failing;
};

const char *history__member_path(struct arena *arena)
{
    return arena_printf(arena, "%s/history/member", the_daemon->dir);
}

/* Users can set volatile.uuid, so the ID counts only within its project and is never used as a path. */
const char *history__instance_path(const char *project, const char *id, struct arena *arena)
{
    char hash[65];
    const char *key = arena_printf(arena, "%s/%s", project, id);
    sha256_hex(key, strlen(key), hash);
    return arena_printf(arena, "%s/history/instances/%.*s", the_daemon->dir, NAME_LENGTH, hash);
}

/* An interval in which a counter decreased, for example because a NIC was removed, has no known rates. */
static void store(struct sampler *sampler, const char *path, struct measurement *last, struct measurement now)
{
    double values[QUANTITIES];
    now.taken_ms = time_mono_ms();
    bool known = last->taken_ms != 0 && now.taken_ms > last->taken_ms;
    memcpy(values, now.values, sizeof values);
    for (size_t i = 0; i < QUANTITY_RATES && known; i++) {
        values[i] = (now.values[i] - last->values[i]) * 1000 / (double)(now.taken_ms - last->taken_ms);
        known = values[i] >= 0;
    }
    *last = now;
    if (known && series_add(path, time_unix_ns() / NS_PER_S, values, &sampler->err) != STATUS_OK) {
        sampler->failed = true;
    }
}

static bool has_label(const char *const *labels, const char *name, const char *value)
{
    for (; labels != NULL && labels[0] != NULL; labels += 2) {
        if (str_eq(labels[0], name) && str_eq(labels[1], value)) {
            return true;
        }
    }
    return false;
}

static void add_sample(void *ud, enum family family, const char *const *labels, uint64_t value)
{
    double *values = ud;
    const double amount = (double)value;
    if (family == CPU_SECONDS && !has_label(labels, "mode", "idle") && !has_label(labels, "mode", "iowait") &&
        !has_label(labels, "mode", "steal")) {
        values[QUANTITY_CPU] += amount / NS_PER_S;
    } else if (family == MEMORY_TOTAL || family == MEMORY_AVAILABLE) {
        values[QUANTITY_MEMORY] += family == MEMORY_TOTAL ? amount : -amount;
    } else if (family == DISK_READ_BYTES || family == DISK_WRITTEN_BYTES) {
        values[family == DISK_READ_BYTES ? QUANTITY_DISK_READ : QUANTITY_DISK_WRITTEN] += amount;
    } else if ((family == NETWORK_RECEIVE_BYTES || family == NETWORK_TRANSMIT_BYTES) &&
               !has_label(labels, "device", "lo")) {
        values[family == NETWORK_RECEIVE_BYTES ? QUANTITY_RECEIVED : QUANTITY_SENT] += amount;
    }
}

/* Returns NULL if the instance's start has left no record. */
static struct tracked *track(struct sampler *sampler, const InstanceStatus *instance, struct arena *arena)
{
    struct tracked *one = NULL;
    HASH_FIND(hh, sampler->instances, &instance->pid, sizeof instance->pid, one);
    if (one == NULL) {
        const char *id = host_started_id(the_daemon->host, instance->project, instance->name, arena);
        if (str_empty(id)) {
            return NULL;
        }
        one = xcalloc(1, sizeof *one);
        one->pid = instance->pid;
        one->path = xstrdup(history__instance_path(instance->project, id, arena));
        HASH_ADD(hh, sampler->instances, pid, sizeof one->pid, one);
    }
    one->pass = sampler->pass;
    return one;
}

static void forget_stopped(struct sampler *sampler)
{
    struct tracked *one = sampler->instances;
    HASH_CLEAR(hh, sampler->instances); /* leaves the elements linked */
    while (one != NULL) {
        struct tracked *next = one->hh.next;
        if (one->pass == sampler->pass) {
            HASH_ADD(hh, sampler->instances, pid, sizeof one->pid, one);
        } else {
            free(one->path);
            free(one);
        }
        one = next;
    }
}

static void sample_instances(struct sampler *sampler, struct arena *arena)
{
    struct host *host = the_daemon->host;
    InstanceStatus **instances = NULL;
    size_t count = 0;
    host_instances(host, arena, &instances, &count);
    const struct mounts *mounts = count > 0 ? mounts_read(arena) : NULL;
    for (size_t i = 0; i < count; i++) {
        const struct runtime *runtime = runtime_find(host, instances[i]->type, ERROR_IGNORED);
        struct tracked *one = instances[i]->pid > 0 && runtime != NULL ? track(sampler, instances[i], arena) : NULL;
        if (one != NULL) {
            struct measurement now = {0};
            runtime->metrics(host, instances[i], mounts, arena,
                             &(struct metrics){.take = add_sample, .ud = now.values});
            store(sampler, one->path, &one->last, now);
        }
    }
    forget_stopped(sampler);
}

static void sample(struct sampler *sampler)
{
    struct arena arena;
    struct measurement now = {0};
    arena_init(&arena);
    const char *directory = arena_printf(&arena, "%s/history/instances", the_daemon->dir);
    sampler->failed = dir_make(directory, 0700, &sampler->err) != STATUS_OK;
    history__measure_host(the_daemon->dir, now.values);
    store(sampler, history__member_path(&arena), &sampler->host, now);
    sample_instances(sampler, &arena);
    if (++sampler->pass % SWEEP_EVERY == 2) { /* running instances have their files after two passes */
        series_sweep(directory, time_unix_ns() / NS_PER_S, HASH_COUNT(sampler->instances) + FORMER_INSTANCES_MAX);
    }
    if (sampler->failed && !sampler->was_failing) {
        log_warn("history.write", "error=\"%s\"", sampler->err.text);
    }
    sampler->was_failing = sampler->failed;
    arena_clear(&arena);
}

/* Measures in the middle of each minute, so that no delay leaves a minute without a value. */
static void *run(void *ud)
{
    struct sampler sampler = {.err = ERROR_INIT};
    const int64_t interval_ms = speedup_shorten(INTERVAL_MS);
    do {
        sample(&sampler);
    } while (background_pause(interval_ms - (time_unix_ns() / 1000000 + interval_ms / 2) % interval_ms));
    forget_stopped(&sampler);
    return NULL;
}

void history__start_sampling(void)
{
    background_start("history", run, NULL); /* logs a failure */
}
