/* GetProjectState: a project's limits and its usage of them. Runs on the leader. */
#include "projects.h"
#include "server/core/base/disk_usage.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"

#include <string.h>

struct usage {
    const char *project;
    struct arena *arena;
    Covey__V1__ProjectState *out;
};

static void add_resource(const struct usage *usage, const char *name, int64_t limit, int64_t used)
{
    Covey__V1__ProjectState *out = usage->out;
    Covey__V1__ProjectState__ResourcesEntry *entry = arena_alloc(usage->arena, sizeof *entry);
    covey__v1__project_state__resources_entry__init(entry);
    entry->key = arena_strdup(usage->arena, name);
    entry->value = arena_alloc(usage->arena, sizeof *entry->value);
    covey__v1__project_resource__init(entry->value);
    entry->value->limit = limit;
    entry->value->usage = used;
    out->resources = arena_grow(usage->arena, out->resources, out->n_resources, sizeof(void *));
    out->resources[out->n_resources++] = entry;
}

/* Adds disk.POOL for each pool that has a limit. */
static int read_pools(struct sql *sql, const struct usage *usage, int64_t project, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT key, value FROM projects_config WHERE project_id = ?1"
                                   " AND key LIKE '" QUOTA_POOL_PREFIX "%' ORDER BY key",
                                   "i", project);
    while (sql_next(s)) {
        const char *pool = quota_pool_of(sql_text(s, 0));
        int64_t limit = 0, used = 0;
        if (pool == NULL || quota_parse(QUOTA_DISK, sql_text(s, 1), &limit) != 0) {
            continue;
        }
        if (quota_used_in_pool(sql, project, pool, false, &used, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        add_resource(usage, arena_printf(usage->arena, "disk.%s", pool), limit, used);
    }
    return sql_done(s, err);
}

/* Adds disk-PART for each part of a strict quota. */
static int read_parts(struct sql *sql, const struct usage *usage, int64_t project, struct error *err)
{
    struct disk_usage_list disks;
    bool is_strict = false;
    if (disk_usage_is_strict(sql, project, &is_strict, err) != STATUS_OK ||
        (is_strict && disk_usage_load(sql, project, true, usage->arena, &disks, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!is_strict) {
        return STATUS_OK;
    }
    const struct disk_total total = disk_usage_total(&disks, NULL);
    for (enum usage_part part = 0; part < USAGE_PARTS; part++) {
        add_resource(usage, arena_printf(usage->arena, "disk-%s", disk_usage_part_name(part)), QUOTA_NONE,
                     total.parts[part]);
    }
    return STATUS_OK;
}

static int read_usage(struct sql *sql, void *ud, struct error *err)
{
    const struct usage *usage = ud;
    int64_t project = 0;
    covey__v1__project_state__init(usage->out);
    if (project_id(sql, usage->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (enum quota quota = 0; quota < QUOTAS; quota++) {
        int64_t limit = 0, used = 0;
        if (quota_limit(sql, project, quota, &limit, err) != STATUS_OK ||
            quota_used(sql, project, quota, false, &used, err) != STATUS_OK) {
            return (int)err->code;
        }
        add_resource(usage, quota_key(quota) + strlen("limits."), limit, used);
    }
    return read_parts(sql, usage, project, err) == STATUS_OK ? read_pools(sql, usage, project, err) : (int)err->code;
}

int projects__state(struct rpc_call *call, const Covey__V1__GetProjectStateRequest *request,
                    Covey__V1__ProjectState **response, struct error *err, void *ud)
{
    struct usage usage = {.project = request->name, .arena = rpc_arena(call)};
    *response = usage.out = arena_alloc(usage.arena, sizeof *usage.out);
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_usage, &usage, NULL, err);
}
