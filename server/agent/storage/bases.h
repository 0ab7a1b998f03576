/* A base is the state of a volume as it was sent or received in a stream, kept so that the next stream can be a
 * difference to it. It belongs to that volume and is removed with it. Bases are in the directory of snapshots, named by
 * a prefix and the ID of their volume. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_BASES_H
#define COVEY_SERVER_AGENT_STORAGE_BASES_H

#include "server/agent/system/specs.h"

enum base_side { BASE_SENT, BASE_RECEIVED, BASE_BACKUP /* see backup_bases.h */, BASE_SIDES };

/* Returns the path of a volume's base in the pool's directory, whether or not it exists. The caller frees it. */
char *bases__path(const char *pool, enum base_side side, const char *id);
/* Returns the ID within the name of a base, or NULL if the name is not one of that side. */
const char *bases__owner(const char *name, enum base_side side);
bool bases__is_name(const char *name);
/* Whether the entry of the pool's directory of snapshots is a base whose volume no longer exists. */
bool bases__is_orphan(const char *pool, const char *name);
/* Renames an unfinished volume of that directory to the base of volume `id`. It is dropped instead if that base exists,
 * and after a failure. */
int bases__keep(struct host *host, const char *pool, enum base_side side, const char *id, const char *unfinished,
                struct error *err);
/* Drops the bases of the volume at this path, which is already gone. */
int bases__drop(struct host *host, const char *volume, struct error *err);

#endif
