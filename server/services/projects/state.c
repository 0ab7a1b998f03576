/* GetProjectState: a project's limits and its usage of them. Runs on the leader. */
#include "projects.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"

#include <string.h>

struct usage {
    const char *project;
    int64_t limits[QUOTAS], used[QUOTAS];
};

static int read_usage(struct sql *sql, void *ud, struct error *err)
{
    struct usage *usage = ud;
    int64_t project = 0;
    if (project_id(sql, usage->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (enum quota quota = 0; quota < QUOTAS; quota++) {
        if (quota_limit(sql, project, quota, &usage->limits[quota], err) != STATUS_OK ||
            quota_used(sql, project, quota, false, &usage->used[quota], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int projects__state(struct rpc_call *call, const Covey__V1__GetProjectStateRequest *request,
                    Covey__V1__ProjectState **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct usage usage = {.project = request->name};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_usage, &usage, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ProjectState *out = arena_alloc(arena, sizeof *out);
    covey__v1__project_state__init(out);
    out->resources = arena_alloc(arena, QUOTAS * sizeof(void *));
    for (enum quota quota = 0; quota < QUOTAS; quota++) {
        Covey__V1__ProjectState__ResourcesEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__project_state__resources_entry__init(entry);
        entry->key = arena_strdup(arena, quota_key(quota) + strlen("limits."));
        entry->value = arena_alloc(arena, sizeof *entry->value);
        covey__v1__project_resource__init(entry->value);
        entry->value->limit = usage.limits[quota];
        entry->value->usage = usage.used[quota];
        out->resources[out->n_resources++] = entry;
    }
    *response = out;
    return STATUS_OK;
}
