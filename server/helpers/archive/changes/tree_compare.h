/* Compares two directory trees on one file system whose files are clones of each other, and reports the steps that turn
 * the first into the second. It reads no contents. Data counts as equal only where the extent maps prove that
 * (extent_diff.h), so any two trees give a correct result. Runs in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_TREE_COMPARE_H
#define COVEY_HELPERS_ARCHIVE_TREE_COMPARE_H

#include "changes.h"
#include "server/helpers/common/extent_diff.h"
#include "server/model/storage/tree_pass.h"
#include "server/model/unchanged.h"

/* A name in the later tree. */
struct tree_node {
    struct tree_node *parent; /* NULL for the top directory */
    const char *name;
    struct stat st;
    struct file_metadata metadata;
    int after;           /* of a regular file or a directory; otherwise -1 */
    int before;          /* the same in the earlier tree, if it has such a file that can be kept; otherwise -1 */
    int64_t compared_ns; /* of a regular file: unchanged_now_ns() before its extents were read */

    /* Private. */
    bool entered;    /* a directory, which `enter` has been called for */
    bool may_be_new; /* a directory whose files may have got their paths since `since` */
};

struct tree_comparison;
/* A step may change the earlier tree accordingly. A name that cannot be kept is removed first. Directories without
 * changes are not entered, and the top directory is neither entered nor left. */
struct tree_steps {
    /* If it creates the directory, it may set `before`, which the comparison closes. */
    int (*enter)(struct tree_comparison *in, struct tree_node *directory, struct error *err);
    int (*leave)(struct tree_comparison *in, const struct tree_node *directory, struct error *err);
    int (*remove)(struct tree_comparison *in, const struct tree_node *node, struct error *err);
    /* `diff` is NULL for a new file. */
    int (*regular)(struct tree_comparison *in, const struct tree_node *node, const struct extent_diff *diff,
                   struct error *err);
    /* Creates another kind of file. `target` is that of a symbolic link, or "". */
    int (*special)(struct tree_comparison *in, const struct tree_node *node, const char *target, struct error *err);
    int (*link)(struct tree_comparison *in, const struct tree_node *node, const char *first_path, struct error *err);
};

struct tree_comparison {
    const struct tree_steps *steps;
    void *ud;
    enum copy_scope scope;
    enum tree_pass pass;
    struct unchanged_baseline since;

    char path[HELPER_PATH_BYTES_MAX]; /* of the current file; its size limits the depth */
    struct arena scratch;             /* for one file */

    /* Private. */
    struct arena names;
    struct first_link *first_links;
    struct kept_inode *kept_inodes;
    uint64_t block_bytes;
};

/* Whether the last pass will compare this open regular file again. Its diff may then be wrong. */
bool tree_is_provisional(const struct tree_comparison *in, const struct tree_node *node);

/* Sets `top`, whose metadata the caller applies. The process's exit releases the comparison's memory. */
int tree_compare(struct tree_comparison *in, int before, int after, struct tree_node *top, struct error *err);

#endif
