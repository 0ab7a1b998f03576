/* Collects the facts that the catalog needs about each part of a set (struct backup_facts). On the leader; blocks. */
#ifndef COVEY_SERVER_BACKUPS_FACTS_H
#define COVEY_SERVER_BACKUPS_FACTS_H

#include "set.h"

/* Before the set is captured: sets the facts of its parts that do not depend on their data, and records the lineage of
 * the backup. */
int facts_begin(const struct bucket *bucket, struct backup_set *set, struct arena *arena, struct error *err);
/* After the part was read, and before it is stored: completes its facts, and stores them in the target. */
int facts_store(struct op *op, const struct bucket *bucket, struct backup_part *part, struct error *err);

/* The entity of the warnings about the owner. */
const char *facts_owner_url(const struct backup_owner *owner, struct arena *arena);

#endif
