/* See stored_names.h. */
#include "stored_names.h"

#include "proto/core/cleanup.h"
#include "quota.h"
#include "server/model/sql_values.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define SQL_TOKEN_CLIENT "2" /* tokens.kind */

/* ---- the holders; in their statements ?1 is the object's ID, ?2 its name, and ?3 the new name or NULL ---- */

#define REQUEST "iif(json_valid(request), request, '{}')" /* some kinds of tokens have none */
#define TOKEN_PROJECTS "json_each(" REQUEST ", '$.projects')"

#define OWNER "(SELECT project_id FROM networks WHERE id = ?1)"
#define NAMES_NETWORK                                                                                                  \
    " WHERE target_network_name = ?2 AND NOT is_void"                                                                  \
    " AND target_network_project = (SELECT name FROM projects WHERE id = " OWNER ")"

#define FOLLOW_VOLATILE(key)                                                                                           \
    "UPDATE instances_config SET value = ?3 WHERE key = '" key "' AND value = ?2 AND ?3 NOTNULL"
#define DROP_VOLATILE(key) "DELETE FROM instances_config WHERE key = '" key "' AND value = ?2 AND ?3 ISNULL"

static const struct {
    const char *table, *statement;
} statements[] = {
    /* Trust tokens follow a project as certificates do. The secrets for transfers to and from it expire. */
    {"projects", "UPDATE tokens SET request = json_set(request, '$.projects',"
                 " json((SELECT json_group_array(DISTINCT iif(value = ?2, ?3, value)) FROM " TOKEN_PROJECTS
                 " WHERE value <> ?2 OR ?3 NOTNULL)))"
                 " WHERE kind = " SQL_TOKEN_CLIENT " AND EXISTS (SELECT 1 FROM " TOKEN_PROJECTS " WHERE value = ?2)"},
    {"projects", "UPDATE tokens SET expires_at = 1 WHERE json_extract(" REQUEST ", '$.project') = ?2 AND ?3 IS NOT ?2"},
    /* A pending peer of another project does not follow a rename, which would tell it the new name. */
    {"projects", "UPDATE networks_peers SET is_void = 1 WHERE target_network_project = ?2 AND ?3 IS NOT ?2"},
    {"networks", "UPDATE OR IGNORE networks_peers SET target_network_name = ?3" NAMES_NETWORK
                 " AND ?3 NOTNULL AND network_id IN (SELECT id FROM networks WHERE project_id = " OWNER ")"},
    {"networks", "UPDATE networks_peers SET is_void = 1" NAMES_NETWORK " AND ?3 IS NOT ?2"},
    {"storage_pools", "DELETE FROM projects_config WHERE key = '" QUOTA_POOL_PREFIX "' || ?2 AND ?3 ISNULL"},
    /* An instance that had to stay in a deleted group could not be placed anywhere. */
    {"cluster_groups", FOLLOW_VOLATILE("volatile.cluster.group")},
    {"cluster_groups", DROP_VOLATILE("volatile.cluster.group")},
    /* The instances that have left a removed member are at home where they are. */
    {"nodes", FOLLOW_VOLATILE("volatile.evacuate.origin")},
    {"nodes", DROP_VOLATILE("volatile.evacuate.origin")},
};

/* A project with its own networks uses a network of `default` only if that is on the hosts and has no namesake in the
 * project. Its list also names the networks that it may create, so deleting one of its own takes nothing away. */
#define MEANS_NETWORK                                                                                                  \
    "CASE WHEN " OWNER " <> 1 THEN c.project_id = " OWNER " AND ?3 NOTNULL"                                            \
    "  AND NOT instr(',' || replace(c.value, ' ', '') || ',', ',' || ?3 || ',')"                                       \
    " WHEN c.project_id <> 1 AND EXISTS (SELECT 1 FROM projects_config WHERE project_id = c.project_id"                \
    "  AND key = 'features.networks' AND lower(value) IN ('true', '1', 'yes', 'on'))"                                  \
    " THEN (SELECT type FROM networks WHERE id = ?1) <> " SQL_NETWORK_OVN                                              \
    "  AND NOT EXISTS (SELECT 1 FROM networks WHERE project_id = c.project_id AND name = ?2)"                          \
    " ELSE 1 END"
#define SELECT_LISTS(key, condition)                                                                                   \
    "SELECT c.id, c.value FROM projects_config AS c WHERE c.key = '" key "' AND instr(c.value, ?2)"                    \
    " AND ?3 IS NOT ?2 AND " condition

/* The comma-separated lists of projects. */
static const struct grant {
    const char *table, *query;
    bool has_suffix; /* an entry is NAME:SUFFIX */
} grants[] = {
    {"networks", SELECT_LISTS("restricted.networks.access", MEANS_NETWORK)},
    {"networks", SELECT_LISTS("restricted.networks.uplinks", OWNER " = 1")},
    {"networks", SELECT_LISTS("restricted.networks.subnets", OWNER " = 1"), .has_suffix = true},
    {"cluster_groups", SELECT_LISTS("restricted.cluster.groups", "1")},
};

/* ---- following ---- */

struct name_change {
    int64_t id;
    const char *name, *new_name;
};

static char *trim_spaces(char *text)
{
    size_t length = strlen(text);
    while (length > 0 && text[length - 1] == ' ') {
        text[--length] = '\0';
    }
    return text + strspn(text, " ");
}

/* Returns NULL if the list lacks the name. */
static const char *rewrite_list(const struct grant *grant, const char *list, const struct name_change *change,
                                struct arena *arena)
{
    const size_t length = strlen(change->name);
    const char *found = NULL;
    struct buf kept = {0};
    for (char *rest = arena_strdup(arena, list); rest != NULL;) {
        const char *entry = trim_spaces(strsep(&rest, ","));
        if (!str_prefix(entry, change->name) || entry[length] != (grant->has_suffix ? ':' : '\0')) {
            buf_printf(&kept, "%s%s", *entry != '\0' ? "," : "", entry);
            continue;
        }
        found = entry;
        if (change->new_name != NULL) {
            buf_printf(&kept, ",%s%s", change->new_name, entry + length);
        }
    }
    const char *rewritten = NULL;
    if (found != NULL) {
        rewritten = kept.len > 0 ? arena_strdup(arena, kept.data + 1) : arena_printf(arena, "deleted/%s", found);
    }
    buf_free(&kept);
    return rewritten;
}

static int follow_grant(struct sql *sql, const struct grant *grant, const struct name_change *change,
                        struct arena *arena, struct error *err)
{
    struct rewritten {
        int64_t row;
        const char *list;
    } *lists = NULL;
    size_t count = 0;
    struct sql_stmt *rows = sql_query(sql, grant->query, "iss", change->id, change->name, change->new_name);
    while (sql_next(rows)) {
        const struct rewritten one = {sql_int(rows, 0), rewrite_list(grant, sql_text(rows, 1), change, arena)};
        if (one.list != NULL) {
            lists = arena_grow(arena, lists, count, sizeof one);
            lists[count++] = one;
        }
    }
    int status = sql_done(rows, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, "UPDATE projects_config SET value = ?2 WHERE id = ?1", "is", lists[i].row,
                          lists[i].list);
    }
    return status;
}

int stored_names_follow(struct sql *sql, const char *table, int64_t id, const char *new_name, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct sql_stmt *row = sql_query(sql, arena_printf(&arena, "SELECT name FROM %s WHERE id = ?1", table), "i", id);
    const struct name_change change = {id, sql_next(row) ? arena_strdup(&arena, sql_text(row, 0)) : NULL, new_name};
    const int status = sql_done(row, err);
    if (status != STATUS_OK || change.name == NULL) {
        return status;
    }
    for (size_t i = 0; i < countof(statements); i++) {
        if (str_eq(statements[i].table, table) &&
            sql_exec(sql, err, statements[i].statement, "iss", id, change.name, new_name) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < countof(grants); i++) {
        if (str_eq(grants[i].table, table) && follow_grant(sql, &grants[i], &change, &arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- foreign keys ---- */

static int (*sweeper)(struct sql *sql, struct error *err);

void stored_names_swept_by(int (*sweep)(struct sql *sql, struct error *err))
{
    sweeper = sweep;
}

int stored_names_sweep(struct sql *sql, struct error *err)
{
    return sweeper != NULL ? sweeper(sql, err) : STATUS_OK;
}

/* ---- the audit ---- */

int stored_names_audit(struct sql *sql, int64_t project, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT key, value FROM projects_config WHERE project_id = ?1 AND CASE"
                  " WHEN key = 'restricted.cluster.groups' OR key GLOB 'restricted.networks.*'"
                  " THEN instr(',' || value, ',missing/') WHEN key GLOB '" QUOTA_POOL_PREFIX "*'"
                  " THEN key NOT IN (SELECT '" QUOTA_POOL_PREFIX "' || name FROM storage_pools) END ORDER BY key",
                  "i", project);
    if (!sql_next(row)) {
        return sql_done(row, err);
    }
    if (quota_pool_of(sql_text(row, 0)) != NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%.128s names a storage pool that does not exist", sql_text(row, 0));
    } else {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "%s (%.200s) has entries that named nothing at the upgrade, and grant nothing; replace them, because "
                  "an unset key may allow everything",
                  sql_text(row, 0), sql_text(row, 1));
    }
    sql_done(row, ERROR_IGNORED);
    return (int)err->code;
}
