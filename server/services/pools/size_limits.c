/* See size_limits.h. */
#include "size_limits.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "server/model/sql_values.h"

#define PART_OF_POOL " WHERE storage_pool_id = (SELECT id FROM storage_pools WHERE name = ?1) AND node_id = ?2"

struct finding {
    const char *pool;
    int64_t member, ignores_sizes;
    int64_t is_news;
};

static int read_news(struct sql *sql, void *ud, struct error *err)
{
    struct finding *in = ud;
    return sql_get_int(sql, &in->is_news, err,
                       "SELECT count(*) FROM storage_pools_nodes" PART_OF_POOL " AND ignores_sizes <> ?3", "sii",
                       in->pool, in->member, in->ignores_sizes);
}

static int write_finding(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct finding *in = ud;
    return sql_exec(sql, err, "UPDATE storage_pools_nodes SET ignores_sizes = ?3" PART_OF_POOL, "sii", in->pool,
                    in->member, in->ignores_sizes);
}

int size_limits_record(const char *pool, uint64_t member, bool ignores_sizes, struct error *err)
{
    struct finding finding = {.pool = pool, .member = (int64_t)member, .ignores_sizes = ignores_sizes};
    if (daemon_read(the_daemon, DB_LOCAL, read_news, &finding, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return finding.is_news != 0 ? daemon_write(the_daemon, NULL, write_finding, &finding, NULL, NULL, NULL, err)
                                : STATUS_OK;
}

/* `subject` is what the pool would ignore, and `remedy` is the way to do without it. */
static int check_enforced(struct sql *sql, int64_t pool, const char *subject, const char *remedy, struct error *err)
{
    AUTO(free_memory) char *name = NULL, *other = NULL;
    int64_t members = 0;
    if (sql_get_int(sql, &members, err,
                    "SELECT count(*) FROM storage_pools_nodes WHERE storage_pool_id = ?1 AND ignores_sizes", "i",
                    pool) != STATUS_OK) {
        return (int)err->code;
    }
    if (members == 0) {
        return STATUS_OK;
    }
    if (sql_get_text(sql, &name, err, "SELECT name FROM storage_pools WHERE id = ?1", "i", pool) != STATUS_OK ||
        sql_get_text(sql, &other, err,
                     "SELECT coalesce(min(name), '') FROM storage_pools p WHERE state = " SQL_PHASED_CREATED
                     " AND driver NOT IN ('nfs', 'cephfs') AND NOT EXISTS (SELECT 1 FROM storage_pools_nodes"
                     " WHERE storage_pool_id = p.id AND ignores_sizes)",
                     "") != STATUS_OK) {
        return (int)err->code;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "Storage pool \"%s\" cannot enforce %s, because its file system has no project quotas", name, subject);
    return str_empty(other) ? error_hint(err, "%s, or use a pool with the driver btrfs, lvm or zfs", remedy)
                            : error_hint(err, "%s, or use the pool \"%s\"", remedy, other);
}

static int find_pool(struct sql *sql, const char *name, int64_t *id, struct error *err)
{
    return sql_get_int(sql, id, err, "SELECT coalesce(max(id), 0) FROM storage_pools WHERE name = ?1", "s",
                       name != NULL ? name : "");
}

int size_limits_check(struct sql *sql, int64_t pool, const char *key, const char *size, struct error *err)
{
    int64_t bytes = 0;
    if (size == NULL || size_parse(size, &bytes) != 0 || bytes == 0) {
        return STATUS_OK;
    }
    AUTO(free_memory) char *subject = xasprintf("%s=%.64s", key, size);
    return check_enforced(sql, pool, subject, "remove that size", err);
}

int size_limits_check_quota(struct sql *sql, const char *pool, struct error *err)
{
    int64_t id = 0;
    if (find_pool(sql, pool, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_enforced(sql, id, "a disk quota", "set up the project without a disk quota", err);
}

int size_limits_check_root(struct sql *sql, const char *pool, const char *size, struct error *err)
{
    AUTO(free_memory) char *usual = NULL;
    int64_t id = 0;
    if (find_pool(sql, pool, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(size)) {
        return size_limits_check(sql, id, "the root disk's size", size, err);
    }
    if (sql_get_text(sql, &usual, err,
                     "SELECT coalesce(max(value), '') FROM storage_pools_config"
                     " WHERE storage_pool_id = ?1 AND key = 'volume.size'",
                     "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    return size_limits_check(sql, id, "its volume.size", usual, err);
}
