/* The range of user and group IDs that this host gives to unprivileged containers. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_SUBIDS_H
#define COVEY_SERVER_AGENT_SYSTEM_SUBIDS_H

#include <stdint.h>

enum { SUBID_FILE_BYTES_MAX = 1 << 20 };

struct idmap {
    int64_t uid, gid, size;
};

/* Reads the range from the files /etc/subuid and /etc/subgid. Without an entry, sets the default range and returns -1.
 */
int host__find_idmap(const char *subuid, const char *subgid, struct idmap *map);
/* The same for the contents of these files, which may be NULL. */
int host__idmap_of_texts(const char *uids, const char *gids, struct idmap *map);
/* Whether the ID map file `own_map` has enough IDs from `base` on for a container. */
bool host__has_ids(const char *own_map, int64_t base);
/* Returns how many of the `size` IDs from `base` on exist in the ID map file `own_map`. A host that is itself a
 * container has fewer than others. */
int64_t host__ids_owned(const char *own_map, int64_t base, int64_t size);

#endif
