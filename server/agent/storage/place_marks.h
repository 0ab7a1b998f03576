/* Remembers in a pool how far each of its volumes has been sent to replicas (docs/design/failover.md). The marks are
 * outside the volumes, so no snapshot, copy or restore carries one, and writing one changes no volume. `volume` is the
 * path of a root or custom volume. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_PLACE_MARKS_H
#define COVEY_SERVER_AGENT_STORAGE_PLACE_MARKS_H

#include "proto/core/core.h"

#define PLACE_MARKS ".covey-places" /* their directory in the pool */

/* Sets *lineage to "" if this owner has no mark, or if another program has replaced the volume's directory. */
int place_marks__read(const char *volume, const char *owner, struct arena *arena, const char **lineage,
                      struct error *err);
/* After a success, not even a power cut brings an earlier mark back. A later mark stays. */
int place_marks__write(const char *volume, const char *owner, const char *lineage, struct error *err);
/* Before covey replaces the volume's directory, with the lock of its path: the marks then apply to the new one. */
void place_marks__allow_replacement(const char *volume);
/* Removes those of all owners. */
void place_marks__remove(const char *volume);

#endif
