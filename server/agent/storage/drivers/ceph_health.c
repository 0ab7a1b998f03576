/* See ceph_health.h. The overall status is not used, because harmless advice keeps many clusters at HEALTH_WARN. */
#include "ceph_health.h"

#include "ceph.h"
#include "cephfs.h"
#include "server/agent/system/tools.h"
#include <fnmatch.h>
#include <string.h>

/* Ceph's own messages have counters, which would change the condition all the time. The first match counts. */
static const struct {
    const char *code, *meaning;
} meanings[] = {
    {"PG_AVAILABILITY", "some data cannot be read or written"},
    {"PG_DEGRADED", "some data has too few copies"},
    {"PG_DAMAGED", "some data is damaged"},
    {"OBJECT_UNFOUND", "some data is missing"},
    {"OSD_HOST_DOWN", "all OSDs of a host are down"},
    {"OSD_*DOWN", "OSDs are down"},
    {"MON_DOWN", "monitors are down"},
    {"MGR_DOWN", "no manager reports the state of the data"},
    {"OSD_FULL", "OSDs are full"},
    {"POOL_FULL", "a pool is full"},
    {"*FULL", "space is running out"},
    {"SLOW_OPS", "requests are slow or blocked"},
    {"DEVICE_HEALTH*", "disks are expected to fail"},
    {"MDS_ALL_DOWN", NULL}, /* it may concern another file system; see lacks_server() */
    {"MDS_DAMAGE", "a file system is damaged"},
    {"MDS_READ_ONLY", "a file system is read-only"},
    {"MDS_SLOW_*", "requests to a file system are slow or blocked"},
    {"MGR_MODULE_*", NULL}, /* Debian 13's manager cannot load some modules, which RBD does not need */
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

static const char *find_meaning(const PoolSpec *pool, const char *code, const json_t *check)
{
    const char *message = json_string_value(json_object_get(json_object_get(check, "summary"), "message"));
    const bool of_file_systems = str_prefix(code, "MDS_") || str_prefix(code, "FS_");
    if (json_is_true(json_object_get(check, "muted")) || (of_file_systems && !is_file_system(pool))) {
        return NULL;
    }
    if (str_eq(code, "OSDMAP_FLAGS") && message != NULL && strstr(message, "pause") != NULL) {
        return "reads or writes are paused";
    }
    for (size_t i = 0; i < sizeof meanings / sizeof *meanings; i++) {
        if (fnmatch(meanings[i].code, code, 0) == 0) {
            return meanings[i].meaning;
        }
    }
    return str_eq(json_string_value(json_object_get(check, "severity")), "HEALTH_ERR") ? "an error" : NULL;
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

const char *ceph_health_describe(const PoolSpec *pool, int64_t timeout_ms, struct arena *arena)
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
        return arena_printf(
            arena, "The health of its Ceph cluster is unknown: \"ceph --cluster %s --id %s health\" %s on the leader.",
            at.cluster, at.user, status == STATUS_DEADLINE_EXCEEDED ? "does not answer in time" : "fails");
    }
    if (is_file_system(pool) && lacks_server(pool, &at, timeout_ms, arena)) {
        faults = "the file system has no active metadata server";
    }
    json_object_foreach(checks, code, check)
    {
        const char *meaning = find_meaning(pool, code, check);
        if (meaning != NULL) {
            faults = arena_printf(arena, "%s%s%s (%.64s)", faults != NULL ? faults : "", faults != NULL ? "; " : "",
                                  meaning, code);
        }
    }
    json_decref(health);
    return faults != NULL ? arena_printf(arena, "Its Ceph cluster reports: %s.", faults) : NULL;
}
