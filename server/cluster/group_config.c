/* See group_config.h. */
#include "group_config.h"

#include "server/model/keys/cluster_group_keys.h"
#include "storage/db.h"

#define GROUP_ID "(SELECT id FROM cluster_groups WHERE name = ?1)"

int group_config_load(struct sql *sql, const char *group, struct settings *config, struct arena *arena,
                      struct error *err)
{
    *config = (struct settings){0};
    struct sql_stmt *rows = sql_query(
        sql, "SELECT key, value FROM cluster_groups_config WHERE cluster_group_id = " GROUP_ID " ORDER BY key", "s",
        group);
    while (sql_next(rows)) {
        settings_set(config, sql_text(rows, 0), sql_text(rows, 1), arena);
    }
    return sql_done(rows, err);
}

static int store_config(struct sql *sql, const char *group, const struct settings *config, struct error *err)
{
    int status = sql_exec(sql, err, "DELETE FROM cluster_groups_config WHERE cluster_group_id = " GROUP_ID, "s", group);
    for (size_t i = 0; i < config->count && status == STATUS_OK; i++) {
        status = sql_exec(
            sql, err, "INSERT INTO cluster_groups_config (cluster_group_id, key, value) VALUES (" GROUP_ID ", ?2, ?3)",
            "sss", group, config->items[i].key, config->items[i].value);
    }
    return status;
}

int group_config_change(struct sql *sql, const char *group, const struct settings *changes, bool replace,
                        struct arena *arena, struct error *err)
{
    struct settings stored, wanted = {0};
    if (group_config_load(sql, group, &stored, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!replace) {
        settings_overlay(&wanted, &stored, arena);
    }
    for (size_t i = 0; i < changes->count; i++) {
        if (cluster_group_key_check(changes->items[i].key, changes->items[i].value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    changes_apply(&wanted, changes, arena);
    if (settings_check_count(wanted.count, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    return settings_same(&stored, &wanted) ? STATUS_OK : store_config(sql, group, &wanted, err);
}
