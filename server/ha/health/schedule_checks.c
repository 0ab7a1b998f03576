/* Finds schedules that never fire. Also resolves the warnings about scheduled work that will not run again, because its
 * object or its schedule is gone. Runs on the leader. */
#include "health.h"

#include "server/core/base/keys.h"
#include "server/core/scheduler/results.h"
#include "server/core/warnings/list.h"
#include "server/model/schedule.h"
#include "server/model/sql_values.h"
#include "server/services/instances/instance.h"
#include "server/services/volumes/volumes.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- schedules that never fire ---- */

/* Each query returns key, value, project, pool, name and member. */
static const struct {
    enum condition_object object;
    const char *noun; /* for the objects that a condition cannot name */
    const char *query;
} stores[] = {
    {CONDITION_INSTANCE, NULL,
     "SELECT key, value, p.name, '', i.name, 0 FROM instances_config JOIN instances i ON i.id = instance_id"
     " JOIN projects p ON p.id = i.project_id WHERE key GLOB '*schedule' AND i.phase = " SQL_PHASE_CREATED},
    {CONDITION_VOLUME, NULL,
     "SELECT key, value, p.name, o.name, v.name, v.node_id FROM storage_volumes_config"
     " JOIN storage_volumes v ON v.id = storage_volume_id JOIN storage_pools o ON o.id = v.storage_pool_id"
     " JOIN projects p ON p.id = v.project_id WHERE key GLOB '*schedule' AND v.type = " SQL_VOLUME_CUSTOM},
    {CONDITION_POOL, NULL,
     "SELECT key, value, '', '', o.name, 0 FROM storage_pools_config JOIN storage_pools o ON o.id = storage_pool_id"
     " WHERE key GLOB '*schedule'"},
    {CONDITION_HOST, "Profile",
     "SELECT key, value, p.name, '', f.name, 0 FROM profiles_config JOIN profiles f ON f.id = profile_id"
     " JOIN projects p ON p.id = f.project_id WHERE key GLOB '*schedule'"},
    {CONDITION_HOST, NULL, "SELECT key, value, '', '', '', 0 FROM config WHERE key GLOB '*schedule'"},
};

static struct condition describe_row(struct sql_stmt *row, enum condition_object object, const char *noun,
                                     const char *warning, struct arena *arena)
{
    const char *key = arena_strdup(arena, sql_text(row, 0)), *project = arena_strdup(arena, sql_text(row, 2));
    const char *name = arena_strdup(arena, sql_text(row, 4));
    if (noun != NULL) {
        return (struct condition){.kind = WARNING_SCHEDULE_NEVER_FIRES,
                                  .object = object,
                                  .part = arena_printf(arena, "%s/%s/%s", project, name, key),
                                  .cause =
                                      arena_printf(arena, "%s %s of project %s: %s", noun, name, project, warning)};
    }
    return (struct condition){.kind = WARNING_SCHEDULE_NEVER_FIRES,
                              .object = object,
                              .project = project,
                              .pool = arena_strdup(arena, sql_text(row, 3)),
                              .name = name,
                              .part = key,
                              .member = (uint64_t)sql_int(row, 5),
                              .cause = warning};
}

int check_schedules(struct sql *sql, struct findings *findings, struct error *err)
{
    for (size_t i = 0; i < countof(stores); i++) {
        struct sql_stmt *rows = sql_query(sql, stores[i].query, "");
        while (sql_next(rows)) {
            const char *warning = schedule_warning(sql_text(rows, 0), sql_text(rows, 1), findings->arena);
            if (warning != NULL) {
                findings_add(findings, describe_row(rows, stores[i].object, stores[i].noun, warning, findings->arena));
            }
        }
        if (sql_done(rows, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- schedules that have ended ---- */

struct object {
    const char *url;
    uint64_t member; /* as in struct schedule_result */
    const struct settings *config;
};

struct review {
    struct arena *arena;
    struct object *objects; /* sorted */
    struct schedule_result *failed;
    size_t object_count, failed_count;
    int64_t updating_projects; /* that have their own interval for image updates */
};

/* A member of 0 equals every member. */
static int by_url(const void *a, const void *b)
{
    const struct object *x = a, *y = b;
    const int order = strcmp(x->url, y->url);
    return order != 0 || x->member == 0 || y->member == 0 ? order : (x->member > y->member) - (x->member < y->member);
}

static int read_objects(struct sql *sql, struct review *review, struct error *err)
{
    struct arena *arena = review->arena;
    struct instance *instances = NULL;
    struct volume *volumes = NULL;
    size_t instance_count = 0, volume_count = 0;
    if (instances_load(sql, &(struct instance_filter){0}, true, arena, &instances, &instance_count, err) != STATUS_OK ||
        volumes_load_all(sql, arena, &volumes, &volume_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    review->objects = arena_alloc(arena, (instance_count + volume_count + 1) * sizeof *review->objects);
    for (size_t i = 0; i < instance_count; i++) {
        const struct instance *one = &instances[i];
        const struct condition named = {.object = CONDITION_INSTANCE, .project = one->project, .name = one->name};
        review->objects[review->object_count++] =
            (struct object){condition_url(&named, arena), 0, &one->expanded.config};
    }
    for (size_t i = 0; i < volume_count; i++) {
        const struct volume *one = &volumes[i];
        const struct condition named = {
            .object = CONDITION_VOLUME, .project = one->project, .pool = one->pool, .name = one->name};
        review->objects[review->object_count++] =
            (struct object){condition_url(&named, arena), one->member, &one->config};
    }
    qsort(review->objects, review->object_count, sizeof *review->objects, by_url);
    return STATUS_OK;
}

static int read_review(struct sql *sql, void *ud, struct error *err)
{
    struct review *review = ud;
    struct arena *arena = review->arena;
    struct sql_stmt *rows = sql_query(
        sql, "SELECT part, entity, node_id FROM warnings WHERE type_code = ?1 AND status <> ?2 AND holder = ?3", "iii",
        (int64_t)WARNING_SCHEDULE, (int64_t)WARNING_RESOLVED, (int64_t)HOLDER_DATABASE);
    while (sql_next(rows)) {
        review->failed = arena_grow(arena, review->failed, review->failed_count, sizeof *review->failed);
        review->failed[review->failed_count++] = (struct schedule_result){.key = arena_strdup(arena, sql_text(rows, 0)),
                                                                          .url = arena_strdup(arena, sql_text(rows, 1)),
                                                                          .member = (uint64_t)sql_int(rows, 2)};
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (review->failed_count == 0) {
        return STATUS_OK;
    }
    if (sql_get_int(sql, &review->updating_projects, err,
                    "SELECT count(*) FROM projects_config WHERE key = ?1 AND CAST(value AS INTEGER) > 0", "s",
                    "images.auto_update_interval") != STATUS_OK) {
        return (int)err->code;
    }
    return read_objects(sql, review, err);
}

static bool is_scheduled(const struct review *review, const struct schedule_result *work)
{
    if (str_empty(work->url)) {
        return !str_eq(work->key, "images.auto_update_interval") || config_int(work->key) > 0 ||
               review->updating_projects > 0;
    }
    const struct object wanted = {.url = work->url, .member = work->member};
    const struct object *object = bsearch(&wanted, review->objects, review->object_count, sizeof wanted, by_url);
    const char *schedule = object != NULL ? settings_get(object->config, work->key) : NULL;
    return !str_empty(schedule) && !str_eq(schedule, "@never");
}

int resolve_ended_schedules(struct arena *arena, struct error *err)
{
    struct review review = {.arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_review, &review, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < review.failed_count; i++) {
        if (!is_scheduled(&review, &review.failed[i])) {
            schedule_result_store(&review.failed[i]);
        }
    }
    return STATUS_OK;
}
