/* Remembers in a pool how far each of its volumes has been sent to replicas (docs/design/failover.md). The marks are
 * outside the volumes, so no snapshot, copy or restore carries one, and writing one changes no volume. `volume` is the
 * path of a root or custom volume. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_PLACE_MARKS_H
#define COVEY_SERVER_AGENT_STORAGE_PLACE_MARKS_H

#include "proto/core/core.h"

#define PLACE_MARKS ".covey-places" /* their directory in the pool */

/* Returns the lineage, or "" if the mark is missing, unreadable or another owner's. `owner` has no spaces. */
const char *place_marks__read(const char *volume, const char *owner, struct arena *arena);
/* After a success, not even a power cut brings an earlier mark back. A mark that cannot be written, as in a full pool,
 * is removed instead. A later mark of the same owner stays. */
int place_marks__write(const char *volume, const char *owner, const char *lineage, struct error *err);
void place_marks__remove(const char *volume);

#endif
