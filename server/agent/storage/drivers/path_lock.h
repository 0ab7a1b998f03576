/* Locks on the paths of pools and volumes. A volume is locked while it is mounted, resized or renamed, and a pool while
 * it is mounted. A thread that holds a pool's lock may lock its volumes, but not the reverse. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_PATH_LOCK_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_PATH_LOCK_H

struct path_lock {
    struct path_lock *next;
    const char *path;
};

/* Waits until no other thread holds the path. `own` and `path` must stay valid until path_lock__release(). */
void path_lock__take(struct path_lock *own, const char *path);
void path_lock__release(const struct path_lock *own);

#endif
