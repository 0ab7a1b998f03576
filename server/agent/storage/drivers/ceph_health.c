/* See ceph_health.h. The overall status is not used, because harmless advice keeps many clusters at HEALTH_WARN. */
#include "ceph_health.h"

#include "ceph.h"
#include "cephfs.h"
#include "server/agent/system/tools.h"
#include <fnmatch.h>
#include <stdatomic.h>
#include <stdcountof.h>
#include <string.h>

enum { FULL_QUERY_MS = 10 * 1000, NOT_FULL_MS = 2000 };

/* Ceph's own messages have counters, which would change the condition all the time. The first match counts. */
static const struct {
    const char *code;
    struct ceph_complaint complaint;
} meanings[] = {
    {"PG_AVAILABILITY", {"some data cannot be read or written", NULL, CEPH_PARTLY_STOPPED}},
    {"PG_DEGRADED", {.cause = "some data has too few copies"}},
    {"PG_DAMAGED", {"some data is damaged", NULL, CEPH_PARTLY_STOPPED}},
    {"OBJECT_UNFOUND", {"some data is missing", NULL, CEPH_PARTLY_STOPPED}},
    {"OSD_HOST_DOWN", {.cause = "all OSDs of a host are down"}},
    {"OSD_*DOWN", {.cause = "OSDs are down"}},
    {"MON_DOWN", {.cause = "monitors are down"}},
    {"MGR_DOWN", {.cause = "no manager reports the state of the data"}},
    {"OSD_FULL", {"OSDs are full, so all writes wait", CEPH_FULL_FIX, CEPH_STOPPED}},
    {"POOL_FULL", {"a pool is full", CEPH_QUOTA_FIX, CEPH_STOPPED}},
    {"*FULL", {.cause = "space is running out"}},
    {"SLOW_OPS", {.cause = "requests are slow or blocked"}},
    {"DEVICE_HEALTH*", {.cause = "disks are expected to fail"}},
    {"MDS_ALL_DOWN", {0}}, /* it may concern another file system; see lacks_server() */
    {"MDS_DAMAGE", {"a file system is damaged", NULL, CEPH_PARTLY_STOPPED}},
    {"MDS_READ_ONLY", {"a file system is read-only", NULL, CEPH_PARTLY_STOPPED}},
    {"MDS_SLOW_*", {.cause = "requests to a file system are slow or blocked"}},
    {"MGR_MODULE_*", {0}}, /* Debian 13's manager cannot load some modules, which RBD does not need */
};

static bool is_file_system(const PoolSpec *pool)
{
    return str_eq(pool->driver, "cephfs");
}

static struct ceph_image locate_cluster(const PoolSpec *pool)
{
    struct ceph_image at = ceph__locate(pool);
    if (is_file_system(pool)) {
        snprintf(at.cluster, sizeof at.cluster, "%s", pools__value(pool, "cephfs.cluster_name"));
        snprintf(at.user, sizeof at.user, "%s", pools__value(pool, "cephfs.user.name"));
    }
    return at;
}

static struct ceph_complaint find_meaning(const PoolSpec *pool, const char *code, const json_t *check)
{
    const char *message = json_string_value(json_object_get(json_object_get(check, "summary"), "message"));
    const bool of_file_systems = str_prefix(code, "MDS_") || str_prefix(code, "FS_");
    if (json_is_true(json_object_get(check, "muted")) || (of_file_systems && !is_file_system(pool))) {
        return (struct ceph_complaint){0};
    }
    if (str_eq(code, "OSDMAP_FLAGS") && message != NULL && strstr(message, "pause") != NULL) {
        return (struct ceph_complaint){"reads or writes are paused", CEPH_PAUSE_FIX, CEPH_STOPPED};
    }
    for (size_t i = 0; i < countof(meanings); i++) {
        if (fnmatch(meanings[i].code, code, 0) == 0) {
            return meanings[i].complaint;
        }
    }
    const bool is_error = str_eq(json_string_value(json_object_get(check, "severity")), "HEALTH_ERR");
    return is_error ? (struct ceph_complaint){"an error", NULL, CEPH_PARTLY_STOPPED} : (struct ceph_complaint){0};
}

int ceph_driver_check(struct error *err)
{
    return ceph__usable(NULL, err);
}

int cephfs_driver_check(struct error *err)
{
    return cephfs__usable(NULL, err);
}

bool ceph_health_is_shared(const PoolSpec *a, const PoolSpec *b)
{
    const struct ceph_image first = locate_cluster(a), second = locate_cluster(b);
    return !is_file_system(a) && !is_file_system(b) && str_eq(first.cluster, second.cluster) &&
           str_eq(first.user, second.user);
}

/* Ceph has no health check for a dead metadata server that no standby replaces. */
static bool lacks_server(const PoolSpec *pool, const struct ceph_image *at, int64_t timeout_ms, struct arena *arena)
{
    const char *const argv[] = {"ceph", "--cluster", at->cluster, "--id", at->user,
                                "fs",   "dump",      "--format",  "json", NULL};
    const char *source = pools__key(pool, "source");
    struct buf output = {0};
    const bool lacks = source != NULL && tool__run_for(argv, NULL, &output, timeout_ms, ERROR_IGNORED) == STATUS_OK &&
                       !cephfs__parse_state(&output, arena_strndup(arena, source, strcspn(source, "/"))).active;
    buf_free(&output);
    return lacks;
}

struct ceph_complaint ceph_health_describe(const PoolSpec *pool, int64_t timeout_ms, struct arena *arena)
{
    const struct ceph_image at = locate_cluster(pool);
    const char *const argv[] = {"ceph", "--cluster", at.cluster, "--id", at.user, "health", "--format", "json", NULL};
    struct buf output = {0};
    const int status = tool__run_for(argv, NULL, &output, timeout_ms, ERROR_IGNORED);
    json_t *health = json_loadb(output.data, output.len, 0, NULL), *checks = json_object_get(health, "checks");
    const char *faults = NULL, *code = NULL;
    const json_t *check = NULL;
    buf_free(&output);
    if (checks == NULL) {
        json_decref(health);
        const char *cause = arena_printf(
            arena, "The health of its Ceph cluster is unknown: \"ceph --cluster %s --id %s health\" %s on the leader.",
            at.cluster, at.user, status == STATUS_DEADLINE_EXCEEDED ? "does not answer in time" : "fails");
        /* Monitors without a quorum are silent, and Ceph then serves nothing. */
        return (struct ceph_complaint){.cause = cause, .stage = CEPH_PARTLY_STOPPED};
    }
    struct ceph_complaint worst = {0};
    if (is_file_system(pool) && lacks_server(pool, &at, timeout_ms, arena)) {
        faults = "the file system has no active metadata server";
        worst.stage = CEPH_PARTLY_STOPPED;
    }
    json_object_foreach(checks, code, check)
    {
        const struct ceph_complaint one = find_meaning(pool, code, check);
        if (one.cause != NULL) {
            faults = arena_printf(arena, "%s%s%s (%.64s)", faults != NULL ? faults : "", faults != NULL ? "; " : "",
                                  one.cause, code);
        }
        if (one.stage > worst.stage || (one.cause != NULL && str_eq(code, "OSD_FULL"))) { /* it makes the pools full */
            worst = one;
        }
    }
    json_decref(health);
    worst.cause = faults != NULL ? arena_printf(arena, "Its Ceph cluster reports: %s.", faults) : NULL;
    return worst;
}

/* Returns the remedy if the OSD pool is full, and otherwise NULL. `pools` is from "ceph osd pool ls detail". */
static const char *find_full_pool(const json_t *pools, const char *name)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(pools, i, one)
    {
        const char *flags = json_string_value(json_object_get(one, "flags_names"));
        if (flags == NULL || !str_eq(json_string_value(json_object_get(one, "pool_name")), name)) {
            continue;
        }
        if (strstr(flags, "full_quota") != NULL) {
            return CEPH_QUOTA_FIX;
        }
        if (str_prefix(flags, "full") || strstr(flags, ",full") != NULL) { /* unlike "nearfull" */
            return CEPH_FULL_FIX;
        }
    }
    return NULL;
}

int ceph_health_check_not_full(const PoolSpec *pool, struct error *err)
{
    static _Atomic int64_t next_ms; /* an instance's snapshots are deleted in a row, and each question is slow */
    if (pool == NULL || !str_eq(pool->driver, "ceph") || time_mono_ms() < atomic_load(&next_ms)) {
        return STATUS_OK;
    }
    const struct ceph_image at = ceph__locate(pool);
    const char *const argv[] = {"ceph", "--cluster", at.cluster, "--id",     at.user, "osd",
                                "pool", "ls",        "detail",   "--format", "json",  NULL};
    struct buf output = {0};
    (void)tool__run_for(argv, NULL, &output, FULL_QUERY_MS, ERROR_IGNORED); /* the deletion reports its own failure */
    json_t *pools = json_loadb(output.data, output.len, 0, NULL);
    const char *fix = find_full_pool(pools, at.pool);
    json_decref(pools);
    buf_free(&output);
    if (fix != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The OSD pool \"%s\" is full and takes no writes. %s",
                         at.pool, fix);
    }
    atomic_store(&next_ms, time_mono_ms() + NOT_FULL_MS);
    return STATUS_OK;
}
