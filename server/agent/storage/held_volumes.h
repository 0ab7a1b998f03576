/* Volumes of a frozen instance that stand in for their snapshots, which the pool has no space for. Only
 * volume__open_existing() resolves them, so no request can delete or replace the volume under that name. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_HELD_VOLUMES_H
#define COVEY_SERVER_AGENT_STORAGE_HELD_VOLUMES_H

struct held_volume {
    struct held_volume *next;
    const char *snapshot; /* its ID */
    const char *path;     /* of the volume */
};

/* `held` and its strings must stay valid until held_volumes__remove(), which may also be called without this. */
void held_volumes__add(struct held_volume *held);
void held_volumes__remove(const struct held_volume *held);
/* Returns the path of the volume that stands in for the snapshot, or NULL. The caller frees it. */
char *held_volumes__find(const char *snapshot);

#endif
