/* Names and features of projects. SQL functions run inside transactions of the leader; anything may fail with what the database says. */
#include "project.h"

#include "keys.h"

#include "proto/core/url.h"
#include <stdlib.h>
#include <string.h>

enum { DEFAULT_PROJECT_ID = 1 };

const char default_project[] = "default";

const char *project_or_default(const char *project)
{
    return str_empty(project) ? default_project : project;
}

static int no_project(struct error *err)
{
    return error_because(err, CAUSE_NO_PROJECT, STATUS_NOT_FOUND, "Project not found");
}

int project_id(struct sql *sql, const char *project, int64_t *id, struct error *err)
{
    int status = sql_get_int(sql, id, err, "SELECT id FROM projects WHERE name = ?1", "s", project_or_default(project));
    return status == STATUS_NOT_FOUND ? no_project(err) : status;
}

int64_t project_of_feature(struct sql *sql, int64_t project, const char *feature)
{
    char *value = NULL;
    bool on = true;
    if (sql_get_text(sql, &value, ERROR_IGNORED, "SELECT value FROM projects_config WHERE project_id = ?1 AND key = ?2",
                     "is", project, feature) == STATUS_OK &&
        parse_bool(value, &on) != 0) {
        on = true;
    }
    free(value);
    return on ? project : DEFAULT_PROJECT_ID;
}

int project_using(struct sql *sql, const char *project, const char *feature, int64_t *id, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT projects.id, value FROM projects"
                                   " LEFT JOIN projects_config ON project_id = projects.id AND key = ?2 WHERE name = ?1",
                                   "ss", project_or_default(project), feature);
    const bool found = sql_next(s);
    bool on = true;
    if (found) {
        *id = sql_int(s, 0);
        if (parse_bool(sql_text(s, 1), &on) == 0 && !on) {
            *id = DEFAULT_PROJECT_ID;
        }
    }
    int status = sql_done(s, err);
    return found || status != STATUS_OK ? status : no_project(err);
}

char *project_own_setting(struct sql *sql, int64_t project, const char *key, struct arena *arena)
{
    char *value = NULL;
    if (sql_get_text(sql, &value, ERROR_IGNORED, "SELECT value FROM projects_config WHERE project_id = ?1 AND key = ?2",
                     "is", project, key) != STATUS_OK) {
        return NULL;
    }
    char *out = arena_strdup(arena, value);
    free(value);
    return out;
}

struct asked_setting {
    const char *project, *key;
    struct arena arena;
    char *value;
};

static int read_setting(struct sql *sql, void *ud, struct error *err)
{
    struct asked_setting *in = ud;
    int64_t id = 0;
    int status = project_id(sql, in->project, &id, err);
    in->value = status == STATUS_OK ? project_own_setting(sql, id, in->key, &in->arena) : NULL;
    return status;
}

int project_setting(const char *project, const char *key, char *out, size_t size, struct error *err)
{
    struct asked_setting in = {.project = project, .key = key};
    arena_init(&in.arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_setting, &in, NULL, err);
    if (in.value != NULL) {
        snprintf(out, size, "%s", in.value);
    } else {
        config_text(key, out, size);
    }
    arena_clear(&in.arena);
    return status;
}

int project_each(struct sql *sql, const struct caller *caller, const char *feature,
                 int (*each)(struct sql *sql, void *ud, int64_t project, const char *name, struct error *err), void *ud,
                 struct error *err)
{
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name FROM projects ORDER BY name", "");
    while (status == STATUS_OK && sql_next(s)) {
        int64_t id = sql_int(s, 0);
        if (rpc_sees(caller, sql_text(s, 1)) && project_of_feature(sql, id, feature) == id) {
            status = each(sql, ud, id, sql_text(s, 1), err);
        }
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

char *project_url(struct arena *arena, const char *path, const char *project)
{
    return strcmp(project, default_project) == 0 ? arena_strdup(arena, path)
                                                 : arena_printf(arena, "%s%s", path, url_format(arena, "?project=%s", project));
}
