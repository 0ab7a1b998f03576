/* Maps volumes to their links, so that setting or removing one link does not read all others. The index is kept in
 * memory and filled by one scan of each directory of links. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_LINK_INDEX_H
#define COVEY_SERVER_AGENT_STORAGE_LINK_INDEX_H

struct link_index;

/* A directory of links. Each volume has at most one link in it. */
struct link_scope {
    const char *directory;
    bool nested; /* the links are in its subdirectories, one per object, which exist only while they have links */
};

struct link_index *link_index_create(void);
void link_index_destroy(struct link_index *index); /* accepts NULL */

/* Makes `name` ("OBJECT/NAME" in a nested scope) the link of volume `id` and removes its former link. A NULL name only
 * removes. `target` must end in ID or ID/rootfs. A file or directory of that name stays. Failures are logged. */
void link_index_set(struct link_index *index, const struct link_scope *scope, const char *id, const char *name,
                    const char *target);
/* Removes the link of volume `id` if its target is gone. */
void link_index_drop(struct link_index *index, const struct link_scope *scope, const char *id);
/* Scans the directory again and removes all dangling links. */
void link_index_prune(struct link_index *index, const struct link_scope *scope);
/* Atomically makes `path` a link to `target`, outside the index. A file or directory of that name stays. */
void link_replace(const char *path, const char *target);
/* Returns the ID of the volume that a link names, or NULL if `path` is not a link. The caller frees it. */
char *link_volume_id(const char *path);

#endif
