/* See ceph_health.h. The overall status is not used, because harmless advice keeps many clusters at HEALTH_WARN. */
#include "ceph_health.h"

#include "ceph.h"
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
    {"OSD_*DOWN", "OSDs are down"},
    {"MON_DOWN", "monitors are down"},
    {"MGR_DOWN", "no manager reports the state of the data"},
    {"OSD_FULL", "OSDs are full"},
    {"POOL_FULL", "a pool is full"},
    {"*FULL", "space is running out"},
    {"SLOW_OPS", "requests are slow or blocked"},
    {"DEVICE_HEALTH*", "disks are expected to fail"},
    {"MGR_MODULE_*", NULL}, /* Debian 13's manager cannot load some modules, which RBD does not need */
};

static const char *find_meaning(const char *code, const json_t *check)
{
    const char *message = json_string_value(json_object_get(json_object_get(check, "summary"), "message"));
    if (json_is_true(json_object_get(check, "muted"))) {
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

bool ceph_health_is_shared(const PoolSpec *a, const PoolSpec *b)
{
    const struct ceph_image first = ceph__locate(a), second = ceph__locate(b);
    return str_eq(first.cluster, second.cluster) && str_eq(first.user, second.user);
}

const char *ceph_health_describe(const PoolSpec *pool, int64_t timeout_ms, struct arena *arena)
{
    const struct ceph_image at = ceph__locate(pool);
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
    json_object_foreach(checks, code, check)
    {
        const char *meaning = find_meaning(code, check);
        if (meaning != NULL) {
            faults = arena_printf(arena, "%s%s%s (%.64s)", faults != NULL ? faults : "", faults != NULL ? "; " : "",
                                  meaning, code);
        }
    }
    json_decref(health);
    return faults != NULL ? arena_printf(arena, "Its Ceph cluster reports: %s.", faults) : NULL;
}
