/* See restrictions.h. */
#include "restrictions.h"

#include "project.h"
#include "proto/core/hint.h"
#include "server/model/keys/key_table.h"
#include <string.h>

void restrictions_from(struct restrictions *out, const struct settings *config, struct arena *arena)
{
    const char *on = settings_get(config, "restricted");
    *out = (struct restrictions){0};
    if (on == NULL || parse_bool(on, &out->on) != 0 || !out->on) {
        out->on = false;
        return;
    }
    for (size_t i = 0; i < config->count; i++) {
        if (str_prefix(config->items[i].key, "restricted.")) {
            settings_set(&out->keys, config->items[i].key, config->items[i].value, arena);
        }
    }
}

/* In a project with its own networks, a name that it does not have yet means none of the hosts'. */
static int load_lans(struct sql *sql, int64_t project, struct restrictions *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT group_concat(name), (SELECT value FROM projects_config AS c JOIN projects AS p"
                  " ON p.id = c.project_id WHERE p.id = ?1 AND p.name <> ?2 AND key = 'features.networks')"
                  " FROM networks WHERE id IN (SELECT network_id FROM networks_lans)",
                  "is", project, default_project);
    bool has_own = false;
    if (sql_next(s) && (str_empty(sql_text(s, 1)) || parse_bool(sql_text(s, 1), &has_own) != 0 || !has_own)) {
        out->lans = arena_strdup(arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static void imply_restrictions(struct restrictions *out, const struct settings *config, struct arena *arena)
{
    *out = (struct restrictions){.on = true, .implied = true, .keys = *config};
    settings_set(&out->keys, "restricted.backups", "allow", arena);
    settings_set(&out->keys, "restricted.snapshots", "allow", arena);
    settings_set(&out->keys, "restricted.cluster.target", "allow", arena);
    settings_set(&out->keys, "restricted.cluster.groups", NULL, arena);
    /* The hosts confine a disk to these paths only in a restricted project. */
    if (settings_get(&out->keys, "restricted.devices.disk.paths") != NULL &&
        !restriction_blocks(out, "restricted.devices.disk")) {
        settings_set(&out->keys, "restricted.devices.disk", "managed", arena);
    }
}

int restrictions_load(struct sql *sql, int64_t project, struct restrictions *out, struct arena *arena,
                      struct error *err)
{
    return restrictions_load_for(sql, project, false, out, arena, err);
}

int restrictions_load_for(struct sql *sql, int64_t project, bool tenant, struct restrictions *out, struct arena *arena,
                          struct error *err)
{
    struct settings config = {0};
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT key, value FROM projects_config WHERE project_id = ?1 AND key >= 'restricted' AND key < 'restricted/'",
        "i", project);
    while (sql_next(s)) {
        settings_set(&config, sql_text(s, 0), sql_text(s, 1), arena);
    }
    if (tenant && settings_get(&config, "restricted") == NULL) {
        imply_restrictions(out, &config, arena);
    } else {
        restrictions_from(out, &config, arena);
    }
    const int status = sql_done(s, err);
    if (status != STATUS_OK || !out->on) {
        return status;
    }
    s = sql_query(sql,
                  "SELECT group_concat(n.name) FROM networks AS n JOIN projects AS p ON p.id = n.project_id"
                  " WHERE p.id = ?1 AND p.name <> ?2",
                  "is", project, default_project);
    out->own_networks = sql_next(s) ? arena_strdup(arena, sql_text(s, 0)) : NULL;
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_lans(sql, project, out, arena, err);
}

int restrictions_hint(const struct restrictions *restrictions, const char *project, struct error *err)
{
    if (err->code == STATUS_PERMISSION_DENIED && restrictions->implied) {
        error_hint(err, "an administrator can do this, or allow it with a restricted.* key of the project \"%s\"",
                   project);
    }
    return (int)err->code;
}

const char *restriction_value(const struct restrictions *restrictions, const char *key)
{
    const char *value = key_value(&project_keys, key, settings_get(&restrictions->keys, key));
    return value != NULL ? value : "";
}

bool restriction_blocks(const struct restrictions *restrictions, const char *key)
{
    return restrictions->on && strcmp(restriction_value(restrictions, key), "allow") != 0;
}

int project_blocks(struct sql *sql, int64_t project, const char *key, bool *blocked, struct error *err)
{
    return project_blocks_for(sql, project, false, key, blocked, err);
}

int project_blocks_for(struct sql *sql, int64_t project, bool tenant, const char *key, bool *blocked, struct error *err)
{
    struct restrictions restrictions;
    struct arena arena;
    arena_init(&arena);
    int status = restrictions_load_for(sql, project, tenant, &restrictions, &arena, err);
    *blocked = restriction_blocks(&restrictions, key);
    arena_clear(&arena);
    return status;
}

bool restriction_network(const struct restrictions *restrictions, const char *name, bool managed)
{
    if (!restrictions->on) {
        return true;
    }
    const char *nics = restriction_value(restrictions, "restricted.devices.nic");
    const char *only = restriction_value(restrictions, "restricted.networks.access");
    if (strcmp(nics, "block") == 0 || (strcmp(nics, "managed") == 0 && !managed)) {
        return false;
    }
    return list_names(only, name) || (*only == '\0' && !(managed && list_names(restrictions->lans, name)));
}

bool restriction_isolates(const struct restrictions *restrictions)
{
    static const char key[] = "restricted.networks.isolation";
    return restrictions->on && !restrictions->implied &&
           key_bool(&project_keys, key, settings_get(&restrictions->keys, key));
}

bool list_names(const char *list, const char *name)
{
    const size_t len = strlen(name);
    for (const char *at = list; at != NULL && *at != '\0';) {
        const char *end = strchrnul(at, ','), *from = at + strspn(at, " ");
        size_t n = end > from ? (size_t)(end - from) : 0;
        while (n > 0 && from[n - 1] == ' ') {
            n--;
        }
        if (n == len && strncmp(from, name, n) == 0) {
            return true;
        }
        at = *end == ',' ? end + 1 : end;
    }
    return false;
}
