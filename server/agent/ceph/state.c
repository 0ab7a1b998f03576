/* See state.h. */
#include "state.h"

#include "proto/core/json_text.h"
#include "tool.h"
#include <ctype.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum { CACHE_MS = 5000, HOST_NAME_BYTES = 32 };

const char *ceph_host_name(const char *member_name, uint64_t member, struct arena *arena)
{
    char *name = arena_printf(arena, "%.*s-m%" PRIu64, HOST_NAME_BYTES, member_name, member);
    for (char *at = name; *at != '\0'; at++) {
        *at = isalnum((unsigned char)*at) ? *at : at == name ? 'x' : '-';
    }
    return name;
}

uint64_t ceph_host_member(const char *host)
{
    const char *suffix = strrchr(host, '-');
    int64_t member = 0;
    return suffix != NULL && suffix[1] == 'm' && parse_i64(suffix + 2, 1, INT64_MAX, &member) == 0 ? (uint64_t)member
                                                                                                   : 0;
}

/* ---- parsing ---- */

static int64_t number_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static json_t *list_of(const json_t *report, const char *section, const char *key)
{
    return json_object_get(json_object_get(report, section), key);
}

static int compare_osds(const void *a, const void *b)
{
    const int x = ((const struct ceph_osd *)a)->id, y = ((const struct ceph_osd *)b)->id;
    return (x > y) - (x < y);
}

static struct ceph_osd *osd_by_id(const struct ceph_state *state, int64_t id)
{
    return bsearch(&(struct ceph_osd){.id = (int)id}, state->osds, state->osd_count, sizeof *state->osds, compare_osds);
}

static void parse_osds(const json_t *report, struct arena *arena, struct ceph_state *state)
{
    const json_t *osds = list_of(report, "osdmap", "osds"), *one = NULL;
    size_t i = 0;
    state->osds = arena_alloc(arena, (json_array_size(osds) + 1) * sizeof *state->osds);
    json_array_foreach(osds, i, one)
    {
        state->osds[state->osd_count++] = (struct ceph_osd){.id = (int)number_of(one, "osd"),
                                                            .uuid = arena_strdup(arena, json_text(one, "uuid")),
                                                            .host = "",
                                                            .disk = "",
                                                            .up = number_of(one, "up") != 0,
                                                            .in = number_of(one, "in") != 0};
    }
    qsort(state->osds, state->osd_count, sizeof *state->osds, compare_osds);
    json_array_foreach(json_object_get(report, "osd_metadata"), i, one)
    {
        struct ceph_osd *osd = osd_by_id(state, number_of(one, "id"));
        const char *device = json_text(one, "bluestore_bdev_partition_path"),
                   *id = strchr(json_text(one, "device_ids"), '=');
        if (osd != NULL) {
            osd->disk = id != NULL ? arena_printf(arena, "%s (%s)", device, id + 1) : arena_strdup(arena, device);
            (void)parse_i64(json_text(one, "bluestore_bdev_size"), 0, INT64_MAX,
                            &osd->size); /* 0 if it never started */
        }
    }
}

/* A bucket with "~" in its name repeats another for one device class. */
static void parse_hosts(const json_t *report, struct arena *arena, struct ceph_state *state)
{
    const json_t *bucket = NULL, *item = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(list_of(report, "crushmap", "buckets"), i, bucket)
    {
        if (!str_eq(json_text(bucket, "type_name"), "host") || strchr(json_text(bucket, "name"), '~') != NULL) {
            continue;
        }
        const char *name = arena_strdup(arena, json_text(bucket, "name"));
        state->buckets = (const char **)arena_grow(arena, (void *)state->buckets, state->bucket_count, sizeof name);
        state->buckets[state->bucket_count++] = name;
        json_array_foreach(json_object_get(bucket, "items"), k, item)
        {
            struct ceph_osd *osd = osd_by_id(state, number_of(item, "id"));
            if (osd != NULL) {
                osd->host = name;
                osd->member = ceph_host_member(osd->host);
                osd->weighted = number_of(item, "weight") > 0;
            }
        }
    }
}

static void parse_monitors(const json_t *report, struct arena *arena, struct ceph_state *state)
{
    const json_t *monitors = list_of(report, "monmap", "mons"), *one = NULL, *rank = NULL;
    size_t i = 0, k = 0;
    state->monitors = arena_alloc(arena, (json_array_size(monitors) + 1) * sizeof *state->monitors);
    json_array_foreach(monitors, i, one)
    {
        struct ceph_monitor *monitor = &state->monitors[state->monitor_count++];
        const char *address = json_text(one, "addr"), *port = strrchr(address, ':');
        monitor->name = arena_strdup(arena, json_text(one, "name"));
        monitor->member = ceph_host_member(monitor->name);
        monitor->address = arena_strndup(arena, address, port != NULL ? (size_t)(port - address) : 0);
        json_array_foreach(json_object_get(report, "quorum"), k, rank)
        {
            monitor->in_quorum = monitor->in_quorum || json_integer_value(rank) == number_of(one, "rank");
        }
    }
}

static void add_metadata_server(const json_t *one, struct arena *arena, struct ceph_state *state)
{
    state->metadata_servers =
        arena_grow(arena, state->metadata_servers, state->metadata_server_count, sizeof *state->metadata_servers);
    state->metadata_servers[state->metadata_server_count++] =
        (struct ceph_metadata_server){.member = ceph_host_member(json_text(one, "name")),
                                      .standby = str_prefix(json_text(one, "state"), "up:standby"),
                                      .active = str_eq(json_text(one, "state"), "up:active")};
}

static void parse_metadata_servers(const json_t *report, struct arena *arena, struct ceph_state *state)
{
    const json_t *one = NULL, *server = NULL;
    const char *key = NULL;
    size_t i = 0;
    json_array_foreach(list_of(report, "fsmap", "standbys"), i, one)
    {
        add_metadata_server(one, arena, state);
    }
    json_array_foreach(list_of(report, "fsmap", "filesystems"), i, one)
    {
        const bool own = str_eq(json_text(json_object_get(one, "mdsmap"), "fs_name"), CEPH_FS);
        state->has_cephfs = state->has_cephfs || own;
        json_object_foreach(own ? list_of(one, "mdsmap", "info") : NULL, key, server)
        {
            if (json_object_get(server, "laggy_since") == NULL) { /* it is dead, and no standby has replaced it */
                add_metadata_server(server, arena, state);
            }
        }
    }
}

const struct ceph_metadata_server *ceph_state_find_metadata_server(const struct ceph_state *state, uint64_t member)
{
    for (size_t i = 0; i < state->metadata_server_count && member != 0; i++) {
        if (state->metadata_servers[i].member == member) {
            return &state->metadata_servers[i];
        }
    }
    return NULL;
}

bool ceph_state_cephfs_is_stalled(const struct ceph_state *state)
{
    bool active = false;
    for (size_t i = 0; i < state->metadata_server_count; i++) {
        active = active || state->metadata_servers[i].active;
    }
    return state->has_cephfs && !active;
}

static bool contains_any(const char *text, const char *const words[])
{
    while (*words != NULL && strstr(text, *words) == NULL) {
        words++;
    }
    return *words != NULL;
}

static void parse_group(const json_t *one, const json_t *pools, struct arena *arena, struct ceph_state *state)
{
    struct ceph_group *group = &state->groups[state->group_count++];
    const json_t *acting = json_object_get(one, "acting"), *item = NULL;
    const char *words = json_text(one, "state");
    size_t i = 0;
    group->serving = strstr(words, "active") != NULL && !contains_any(words, CEPH_WORDS("stale", "unfound"));
    group->complete = group->serving && !contains_any(words, CEPH_WORDS("degraded", "undersized", "recover"));
    group->recovering = strstr(words, "recover") != NULL;
    json_array_foreach(pools, i, item)
    {
        if (number_of(item, "pool") == strtoll(json_text(one, "pgid"), NULL, 10)) {
            group->min_size = (int)number_of(item, "min_size");
        }
    }
    group->acting = (const struct ceph_osd **)arena_alloc(arena, (json_array_size(acting) + 1) * sizeof(void *));
    json_array_foreach(acting, i, item)
    {
        const struct ceph_osd *osd = osd_by_id(state, json_integer_value(item));
        if (osd != NULL && osd->up) { /* the manager's report lags behind the monitors' map */
            group->acting[group->acting_count++] = osd;
        } else {
            group->complete = false;
        }
    }
}

static void parse_groups(const json_t *report, const json_t *dump, struct arena *arena, struct ceph_state *state)
{
    const json_t *groups = json_object_get(dump, "pg_stats"), *one = NULL;
    size_t i = 0;
    state->groups_known = json_is_true(json_object_get(dump, "pg_ready"));
    state->groups = arena_alloc(arena, (json_array_size(groups) + 1) * sizeof *state->groups);
    json_array_foreach(groups, i, one)
    {
        parse_group(one, list_of(report, "osdmap", "pools"), arena, state);
    }
    json_array_foreach(json_object_get(dump, "osd_stats"), i, one)
    {
        struct ceph_osd *osd = osd_by_id(state, number_of(one, "osd"));
        if (osd != NULL) {
            osd->used_bytes = number_of(one, "kb_used") * 1024;
        }
    }
}

/* Needs `has_cephfs`. */
static void parse_pools(const json_t *report, struct arena *arena, struct ceph_state *state)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(list_of(report, "osdmap", "pools"), i, one)
    {
        const char *name = json_text(one, "pool_name");
        if (str_eq(name, CEPH_POOL)) {
            state->pool_groups = number_of(one, "pg_num_target");
            state->over_quota = strstr(json_text(one, "flags_names"), "full_quota") != NULL;
        }
        if (str_eq(name, CEPH_FS "-metadata") && list_of(one, "application_metadata", "cephfs") != NULL) {
            state->has_lost_cephfs = !state->has_cephfs;
        }
        if ((str_eq(name, CEPH_POOL) || str_prefix(name, CEPH_FS "-")) && number_of(one, "min_size") == 1) {
            state->unsafe_pool = arena_strdup(arena, name);
        }
    }
}

void ceph_state_parse_managers(const json_t *map, struct arena *arena, struct ceph_state *state)
{
    const json_t *standbys = json_object_get(map, "standbys"), *one = NULL;
    size_t i = 0;
    state->managers_known = map != NULL;
    state->managers = arena_alloc(arena, (json_array_size(standbys) + 1) * sizeof *state->managers);
    state->manager_count = 0;
    if (!str_empty(json_text(map, "active_name"))) {
        state->managers[state->manager_count++] =
            (struct ceph_manager){ceph_host_member(json_text(map, "active_name")), number_of(map, "active_gid")};
    }
    json_array_foreach(standbys, i, one)
    {
        state->managers[state->manager_count++] =
            (struct ceph_manager){ceph_host_member(json_text(one, "name")), number_of(one, "gid")};
    }
}

void ceph_state_parse(const json_t *report, const json_t *dump, struct arena *arena, struct ceph_state *out)
{
    const json_t *one = NULL;
    const char *code = NULL;
    *out = (struct ceph_state){0};
    parse_osds(report, arena, out);
    parse_hosts(report, arena, out);
    parse_monitors(report, arena, out);
    parse_metadata_servers(report, arena, out);
    parse_groups(report, dump, arena, out);
    parse_pools(report, arena, out);
    json_t *checks = list_of(report, "health", "checks");
    out->full = json_object_get(checks, "OSD_FULL") != NULL;
    out->paused = strstr(json_text(json_object_get(report, "osdmap"), "flags"), "pause") != NULL;
    out->checks = (const char **)arena_alloc(arena, (json_object_size(checks) + 1) * sizeof(void *));
    json_object_foreach(checks, code, one)
    {
        out->checks[out->check_count++] =
            arena_printf(arena, "%s (%s)", json_text(json_object_get(one, "summary"), "message"), code);
    }
}

/* ---- reading ---- */

int ceph_state_read_daemons(int64_t timeout_ms, struct arena *arena, struct ceph_state *out, struct error *err)
{
    json_t *report = CEPH_QUERY(timeout_ms, err, "report");
    ceph_state_parse(report, NULL, arena, out);
    json_decref(report);
    return report != NULL ? STATUS_OK : (int)err->code;
}

int ceph_state_read_managers(int64_t timeout_ms, struct arena *arena, struct ceph_state *state, struct error *err)
{
    json_t *map = CEPH_QUERY(timeout_ms, err, "mgr", "dump");
    ceph_state_parse_managers(map, arena, state);
    json_decref(map);
    return map != NULL ? STATUS_OK : (int)err->code;
}

struct reading {
    json_t *report, *managers, *dump;
    struct error err; /* if there is no report */
};

static struct reading ask_ceph(void)
{
    struct reading reading = {.err = ERROR_INIT};
    reading.report = CEPH_QUERY(CEPH_QUERY_MS, &reading.err, "report");
    if (reading.report != NULL) {
        reading.managers = CEPH_QUERY(CEPH_QUERY_MS, ERROR_IGNORED, "mgr", "dump");
    }
    if (!str_empty(json_text(reading.managers, "active_name"))) { /* otherwise the command would wait for one */
        reading.dump = CEPH_QUERY(CEPH_QUERY_MS, ERROR_IGNORED, "pg", "dump", "osds", "pgs_brief");
    }
    return reading;
}

static void free_reading(const struct reading *reading)
{
    json_decref(reading->report);
    json_decref(reading->managers);
    json_decref(reading->dump);
}

static int parse_reading(const struct reading *reading, struct arena *arena, struct ceph_state *out, struct error *err)
{
    ceph_state_parse(reading->report, reading->dump, arena, out);
    ceph_state_parse_managers(reading->managers, arena, out);
    if (reading->report == NULL) {
        *err = reading->err;
        return (int)err->code;
    }
    return STATUS_OK;
}

int ceph_state_read(struct arena *arena, struct ceph_state *out, struct error *err)
{
    const struct reading reading = ask_ceph();
    const int status = parse_reading(&reading, arena, out, err);
    free_reading(&reading);
    return status;
}

int ceph_state_read_cached(struct arena *arena, struct ceph_state *out, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next two variables */
    static struct reading last;
    static int64_t valid_until_ms;
    pthread_mutex_lock(&lock);
    if (time_mono_ms() >= valid_until_ms) {
        free_reading(&last);
        last = ask_ceph();
        valid_until_ms = time_mono_ms() + CACHE_MS;
    }
    const int status = parse_reading(&last, arena, out, err);
    pthread_mutex_unlock(&lock);
    return status;
}

/* ---- questions ---- */

const struct ceph_osd *ceph_state_find_osd(const struct ceph_state *state, const char *uuid)
{
    for (size_t i = 0; i < state->osd_count; i++) {
        if (!str_empty(uuid) && str_eq(state->osds[i].uuid, uuid)) {
            return &state->osds[i];
        }
    }
    return NULL;
}

const struct ceph_monitor *ceph_state_find_monitor(const struct ceph_state *state, uint64_t member)
{
    for (size_t i = 0; i < state->monitor_count; i++) {
        if (member != 0 && state->monitors[i].member == member) {
            return &state->monitors[i];
        }
    }
    return NULL;
}

const struct ceph_manager *ceph_state_find_manager(const struct ceph_state *state, uint64_t member)
{
    for (size_t i = 0; i < state->manager_count && member != 0; i++) {
        if (state->managers[i].member == member) {
            return &state->managers[i];
        }
    }
    return NULL;
}

const char *ceph_monitor_addresses(const char *address, struct arena *arena)
{
    return arena_printf(arena, "[v2:%s:3300,v1:%s:6789]", address, address);
}

const char *ceph_state_monitor_list(const struct ceph_state *state, struct arena *arena)
{
    const char *list = "";
    for (size_t i = 0; i < state->monitor_count; i++) {
        list = arena_printf(arena, "%s%s%s", list, i > 0 ? " " : "",
                            ceph_monitor_addresses(state->monitors[i].address, arena));
    }
    return list;
}

size_t ceph_state_stalled_groups(const struct ceph_state *state, const bool *lost)
{
    size_t stalled = 0;
    for (size_t i = 0; i < state->group_count; i++) {
        const struct ceph_group *group = &state->groups[i];
        int copies = 0;
        for (size_t k = 0; k < group->acting_count; k++) {
            copies += lost == NULL || !lost[group->acting[k] - state->osds];
        }
        /* Ceph does not say here which OSD lacks objects, so it may be one that stays. */
        copies -= group->recovering && copies < (int)group->acting_count;
        stalled += !group->serving || copies < group->min_size;
    }
    return stalled;
}

size_t ceph_state_incomplete_groups(const struct ceph_state *state)
{
    size_t count = 0;
    for (size_t i = 0; i < state->group_count; i++) {
        count += !state->groups[i].complete;
    }
    return count;
}
