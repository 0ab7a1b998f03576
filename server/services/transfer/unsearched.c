/* See unsearched.h. */
#include "unsearched.h"

#include "copies.h"
#include "server/services/phased/phased.h"

static_assert(VOLUME_BACKUP == 8 && PHASED_CREATED == 1, "numbers in UNSEARCHED_MARK_ALL");

static void (*search_marked)(void);

int unsearched_check_replica(struct sql *sql, int64_t instance, uint64_t member, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT o.name, n.name FROM " UNSEARCHED_POOLS " u JOIN storage_pools o ON o.id = u.storage_pool_id"
                  " JOIN nodes n ON n.id = u.node_id WHERE n.id = ?2 AND o.id IN"
                  " (SELECT storage_pool_id FROM instances_replicas WHERE instance_id = ?1 AND node_id = ?2 UNION"
                  " SELECT storage_pool_id FROM instances_replicas_parts WHERE instance_id = ?1 AND node_id = ?2)",
                  "ii", instance, (int64_t)member);
    if (!sql_next(row)) {
        return sql_done(row, err);
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "The replica on %s may have newer data than the recovered database knows, and is kept until its pool "
              "\"%s\" has been searched",
              sql_text(row, 1), sql_text(row, 0));
    sql_done(row, ERROR_IGNORED);
    return STATUS_FAILED_PRECONDITION;
}

void unsearched_set_search(void (*search)(void))
{
    search_marked = search;
}

void unsearched_search_now(void)
{
    if (search_marked != NULL) {
        search_marked();
    }
}
