/* Resolves the symbolic links in a container's path by reading them as text. The kernel follows none of them, so none
 * leads out of the container. */
#ifndef COVEY_HELPERS_COMMON_LINK_PATH_H
#define COVEY_HELPERS_COMMON_LINK_PATH_H

#include <limits.h>

/* Resolved paths have no leading, trailing or double slash; "" is the root. */
struct link_path {
    /* Called for each resolved prefix. Returns false if that is not a link, is missing, or is not to be followed. */
    bool (*read)(void *ud, const char *path, bool is_last, char target[PATH_MAX]);
    void *ud;
    char resolved[PATH_MAX];
    bool indirect; /* the given path has a link, "." or ".." */
};

/* Returns 0, ENAMETOOLONG or ELOOP. */
int link_path_resolve(struct link_path *walk, const char *path);
/* Whether a resolved path is this directory, or lies below it. */
bool link_path_is_within(const char *path, const char *directory);

#endif
