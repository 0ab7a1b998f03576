/* Finds the file of an earlier snapshot that a large file was renamed or cloned from, so that only their difference has
 * to be sent. The search is a guess, but the difference is exact (extent_diff.h). Runs in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_ORIGINS_H
#define COVEY_HELPERS_ARCHIVE_ORIGINS_H

#include "tree_compare.h"

/* The process's exit releases it. */
struct origins {
    int earlier; /* the top directory of the snapshot */

    /* Private. */
    bool is_listed;
    struct arena arena;
    struct origin_block *blocks;
};

struct origin {
    const char *path; /* within the snapshot, with a leading slash */
    off_t size;
    struct extent_diff diff;
};

/* `diff` is the node's difference from the earlier file of the same name, or NULL. Returns true if another file is much
 * more similar. The caller must then free out->diff. The first search lists the whole snapshot. */
bool origins__find(struct origins *origins, const struct tree_comparison *in, const struct tree_node *node,
                   const struct extent_diff *diff, struct origin *out);

#endif
