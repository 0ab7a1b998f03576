/* The file tree that the layers of an OCI image add up to. It exists in memory, with the files' data in a temporary
 * file, so no path of a layer ever reaches the kernel. Runs on untrusted input, in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_LAYERS_H
#define COVEY_HELPERS_ARCHIVE_LAYERS_H

#include "server/helpers/archive/archive_io.h"

struct layer_tree;

/* `spool` is an empty file, which the caller closes. `bytes_max` limits the files of all layers together. */
struct layer_tree *layer_tree_create(int spool, int64_t bytes_max);
void layer_tree_destroy(struct layer_tree *tree);
/* Applies the next layer, a tar archive. */
int layer_tree_apply(struct layer_tree *tree, struct archive *layer, struct error *err);
/* Appends a regular file of at most `bytes_max` to `out`. Returns false if there is none. */
bool layer_tree_read(struct layer_tree *tree, const char *path, size_t bytes_max, struct buf *out);
/* Returns the sum of volume_entry_hash() over the files below a directory. */
uint64_t layer_tree_summarize(struct layer_tree *tree, const char *path);
/* Writes the tree as the directory "rootfs". Call it once. */
int layer_tree_write(struct layer_tree *tree, struct archive *out, struct error *err);

/* volume_data.c: identifies a file other than a directory, by what copies and moves preserve. */
uint64_t volume_entry_hash(const char *name, unsigned depth, mode_t mode, int64_t size, int64_t mtime_s);

#endif
