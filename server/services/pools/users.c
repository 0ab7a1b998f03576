/* See users.h. */
#include "users.h"

#include "server/core/base/quota.h"
#include "server/model/sql_values.h"
#include "server/model/storage/volume_kinds.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* The columns of all queries. ?1 is the pool. */
enum { ID, MEMBER, TYPE, PROJECT, NAME, IS_CUSTOM, SNAPSHOT, IS_OPTIONAL, ORIGIN_ID, ORIGIN_MEMBER };

#define ROOT_ID                                                                                                        \
    "coalesce(nullif(i.volume, ''),"                                                                                   \
    " (SELECT value FROM instances_config WHERE instance_id = i.id AND key = 'volatile.uuid'), '')"
#define OF_INSTANCE " JOIN projects p ON p.id = i.project_id"
#define OF_VOLUME " JOIN projects p ON p.id = v.project_id"
#define PART_BASE "3" /* instances_replicas_parts.kind: on the instance's own member */

static const char *const queries[] = {
    "SELECT " ROOT_ID ", i.node_id, CASE WHEN EXISTS (SELECT 1 FROM instances_config WHERE instance_id = i.id"
    " AND key = '" QUOTA_LEFT "') THEN 'lost-copy' ELSE 'instance' END, p.name, i.name, 0, '',"
    " i.phase <> " SQL_PHASE_CREATED ", NULL, 0 FROM instances i" OF_INSTANCE " WHERE i.storage_pool_id = ?1",

    "SELECT s.volume, i.node_id, 'snapshot', p.name, i.name, 0, s.name, s.operation <> '', NULL, 0"
    " FROM instances_snapshots s JOIN instances i ON i.id = s.instance_id" OF_INSTANCE " WHERE i.storage_pool_id = ?1",

    "SELECT v.volume, v.node_id, CASE WHEN EXISTS (SELECT 1 FROM storage_volumes_config WHERE storage_volume_id = v.id"
    " AND key = '" QUOTA_LEFT "') THEN 'lost-copy' ELSE 'volume' END, p.name, v.name, 1, '', v.term <> 0, NULL, 0"
    " FROM storage_volumes v" OF_VOLUME " WHERE v.storage_pool_id = ?1 AND v.type = " SQL_VOLUME_CUSTOM,

    "SELECT s.volume, v.node_id, 'snapshot', p.name, v.name, 1, s.name, s.operation <> '', NULL, 0"
    " FROM storage_volumes_snapshots s JOIN storage_volumes v ON v.id = s.storage_volume_id" OF_VOLUME
    " WHERE v.storage_pool_id = ?1",

    "SELECT r.volume, r.node_id, 'replica', p.name, i.name, 0, coalesce(s.name, ''), 0,"
    " CASE WHEN r.snapshot_id = 0 THEN " ROOT_ID " END, i.node_id"
    " FROM instances_replicas r JOIN instances i ON i.id = r.instance_id" OF_INSTANCE
    " LEFT JOIN instances_snapshots s ON s.id = r.snapshot_id"
    " WHERE r.storage_pool_id = ?1 AND (r.snapshot_id = 0 OR s.id IS NOT NULL)",

    "SELECT r.volume, r.node_id, CASE r.kind WHEN " PART_BASE " THEN 'replica-base' ELSE 'replica' END,"
    " p.name, v.name, 1, coalesce(s.name, ''), r.kind = " PART_BASE ","
    " CASE WHEN r.snapshot_id = 0 THEN v.volume END, v.node_id"
    " FROM instances_replicas_parts r JOIN storage_volumes v ON v.id = r.storage_volume_id" OF_VOLUME
    " LEFT JOIN storage_volumes_snapshots s ON s.id = r.snapshot_id"
    " WHERE r.storage_pool_id = ?1 AND (r.snapshot_id = 0 OR s.id IS NOT NULL)",

    "SELECT r.volume, r.node_id, 'replica-base', p.name, i.name, 0, '', 1, " ROOT_ID ", i.node_id"
    " FROM instances_replicas_parts r JOIN instances i ON i.id = r.instance_id" OF_INSTANCE
    " WHERE r.storage_pool_id = ?1 AND r.storage_volume_id = 0",

    "SELECT '" VOLUME_BACKUP_BASE_PREFIX "' || " ROOT_ID ", i.node_id, 'backup-base', p.name, i.name, 0, '', 1, NULL, 0"
    " FROM instances i" OF_INSTANCE " WHERE i.storage_pool_id = ?1",

    "SELECT '" VOLUME_BACKUP_BASE_PREFIX "' || v.volume, v.node_id, 'backup-base', p.name, v.name, 1, '', 1, NULL, 0"
    " FROM storage_volumes v" OF_VOLUME " WHERE v.storage_pool_id = ?1 AND v.type = " SQL_VOLUME_CUSTOM,

    "SELECT i.fingerprint, 0, 'image', p.name, i.fingerprint, 0, '', 1, NULL, 0 FROM images i" OF_INSTANCE
    " WHERE ?1 <> 0",
};

static struct pool_user read_user(struct sql_stmt *row, struct arena *arena)
{
    struct pool_user user = {.shown = COVEY__V1__POOL_USER__INIT,
                             .id = arena_strdup(arena, sql_text(row, ID)),
                             .member = (uint64_t)sql_int(row, MEMBER),
                             .is_optional = sql_int(row, IS_OPTIONAL) != 0,
                             .origin_id =
                                 sql_null(row, ORIGIN_ID) ? NULL : arena_strdup(arena, sql_text(row, ORIGIN_ID)),
                             .origin_member = (uint64_t)sql_int(row, ORIGIN_MEMBER)};
    user.shown.type = arena_strdup(arena, sql_text(row, TYPE));
    user.shown.project = arena_strdup(arena, sql_text(row, PROJECT));
    user.shown.name = arena_strdup(arena, sql_text(row, NAME));
    user.shown.custom = sql_int(row, IS_CUSTOM) != 0;
    user.shown.snapshot = arena_strdup(arena, sql_text(row, SNAPSHOT));
    user.shown.bytes = -1;
    return user;
}

static int by_id(const void *left, const void *right)
{
    const struct pool_user *a = left, *b = right;
    const int order = strcmp(a->id, b->id);
    return order != 0 ? order : strcmp(a->shown.project, b->shown.project);
}

int pool_users_load(struct sql *sql, int64_t pool, const struct caller *caller, struct arena *arena,
                    struct pool_users *out, struct error *err)
{
    *out = (struct pool_users){0};
    for (size_t i = 0; i < countof(queries); i++) {
        struct sql_stmt *row = sql_query(sql, queries[i], "i", pool);
        while (sql_next(row)) {
            if (caller == NULL || rpc_sees(caller, sql_text(row, PROJECT))) {
                out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
                out->items[out->count++] = read_user(row, arena);
            }
        }
        if (sql_done(row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (out->count > 1) {
        qsort(out->items, out->count, sizeof *out->items, by_id);
    }
    return STATUS_OK;
}

static int compare_id(const struct pool_user *user, const char *id, bool is_image)
{
    return is_image ? strncmp(user->id, id, strspn(id, "0123456789abcdef")) : strcmp(user->id, id);
}

const struct pool_user *pool_users_find(const struct pool_users *users, const char *id, bool is_image)
{
    size_t low = 0, high = users->count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (compare_id(&users->items[middle], id, is_image) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    if (low == users->count || users->items[low].id[0] != id[0]) {
        return NULL;
    }
    const struct pool_user *user = &users->items[low];
    return compare_id(user, id, is_image) == 0 && str_eq(user->shown.type, "image") == is_image ? user : NULL;
}
