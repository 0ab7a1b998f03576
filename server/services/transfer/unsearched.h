/* A recovered database may be older than the disks, so a volume that it takes for a replica may have been an instance's
 * own since. Every recovery therefore marks each member's local pools as unsearched, and server/ha/recovery removes a
 * mark when it has compared that pool with the database. Until then nothing in the pool is deleted or replaced.
 *
 * A mark is a row of volume_copies, and stands for the pool's unknown volumes. */
#ifndef COVEY_SERVER_TRANSFER_UNSEARCHED_H
#define COVEY_SERVER_TRANSFER_UNSEARCHED_H

#include "server/model/storage/storage_keys.h"
#include "storage/db.h"

#define UNSEARCHED_EPOCH "-1"
#define UNSEARCHED_BY_RESTORE "restore" /* all members are expected to return */
#define UNSEARCHED_BY_RESCUE "rescue"

/* The statement that marks all pools. `cause` is one of the two words above, and becomes the name of the row. */
#define UNSEARCHED_MARK_ALL(cause)                                                                                     \
    "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"        \
    " SELECT 8, 'unsearched-' || n.node_id || '-' || o.id, n.node_id, o.id, '', '" cause "', 'unsearched', '',"        \
    " " UNSEARCHED_EPOCH " FROM storage_pools_nodes n JOIN storage_pools o ON o.id = n.storage_pool_id"                \
    " WHERE n.state = 1 AND NOT (o." POOL_REMOTE ")"                                                                   \
    " AND 'unsearched-' || n.node_id || '-' || o.id NOT IN (SELECT volume FROM volume_copies)"

/* A table of the marks, for queries. */
#define UNSEARCHED_POOLS                                                                                               \
    "(SELECT id, node_id, storage_pool_id, name FROM volume_copies"                                                    \
    " WHERE volume > 'unsearched-' AND volume < 'unsearched.')"
/* The condition that the columns node_id and storage_pool_id name a pool without a mark. */
#define IN_SEARCHED_POOL "(node_id, storage_pool_id) NOT IN (SELECT node_id, storage_pool_id FROM " UNSEARCHED_POOLS ")"

/* Inside a transaction: FAILED_PRECONDITION if a part of the instance's replica on `member` is in a marked pool. */
int unsearched_check_replica(struct sql *sql, int64_t instance, uint64_t member, struct error *err);

/* At startup: server/ha/recovery supplies the search. */
void unsearched_set_search(void (*search)(void));
/* On the leader: searches the marked pools of the connected members, except those whose search has failed. Blocks. */
void unsearched_search_now(void);

#endif
