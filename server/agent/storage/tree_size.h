/* Adds up the disk space of a directory tree in short steps. It follows no link, enters no mount, changes no access
 * time, and keeps nothing open between steps. The tree may change meanwhile. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_TREE_SIZE_H
#define COVEY_SERVER_AGENT_STORAGE_TREE_SIZE_H

#include <stdint.h>

enum { TREE_DEPTH_MAX = 4096 }; /* bounds the memory; the size of a deeper tree is unknown */

struct tree_size;

struct tree_size *tree_size__create(const char *path);
void tree_size__destroy(struct tree_size *tree); /* takes NULL */
/* Reads for about `ms`, and at least a few entries. Returns true at the end, with *bytes, which is -1 if a part of the
 * tree could not be read. A file with several links is shared out among them. */
bool tree_size__step(struct tree_size *tree, int64_t ms, int64_t *bytes);

struct statx;
struct tree_file {
    int directory;
    const char *path; /* of that directory, below the top; "." for the top */
    const char *name;
    const struct statx *info; /* has the type, the links, the blocks, the size and the modification time */
};
/* Adds up for about `ms` what `count` returns for each entry that is no directory. Returns the sum so far. */
int64_t tree_size__sum(const char *path, int64_t ms, int64_t (*count)(void *ud, const struct tree_file *file),
                       void *ud);

#endif
