/* The places where the host is configured to mount something, from /etc/fstab and from its administrator's mount units.
 * While such a place is not mounted, its directory exists but lacks the data. Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_EXPECTED_MOUNTS_H
#define COVEY_SERVER_AGENT_SYSTEM_EXPECTED_MOUNTS_H

#include "mounts.h"

struct expected_mount {
    const char *directory;
    const char *origin; /* the file that names it */
    bool at_boot;       /* the host mounts it unasked */
};

/* Set only `arena`. The first lookup reads the host's files, and later ones reuse them. */
struct expected_mounts {
    struct arena *arena;
    struct mounts *present;
    struct expected_mount *absent;
    size_t absent_count;
};

/* Returns the mount without which this existing directory lacks its data, or NULL. A mount that the host makes only on
 * request may be out of use, so it counts only if the directory is empty. Blocks as long as the directory does. */
const struct expected_mount *expected_mounts_find_absent(struct expected_mounts *mounts, const char *directory);
/* Has the host mount the directory now if it does that on first access. */
int expected_mounts_trigger(struct expected_mounts *mounts, const char *directory, struct error *err);

#endif
