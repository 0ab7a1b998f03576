/* Makes a volume that already has files equal to a volume in a backup, and writes only what differs. A clone therefore
 * keeps sharing all unchanged data and metadata with its origin. Runs in a confined child whose root is the volume.
 * After a failure the volume must be discarded. */
#ifndef COVEY_HELPERS_ARCHIVE_TREE_UPDATE_H
#define COVEY_HELPERS_ARCHIVE_TREE_UPDATE_H

#include "server/helpers/archive/entries.h"

struct tree_update;

struct tree_update *tree_update_new(bool btrfs);
/* Applies the archive's current entry, whose paths helper__entry_path() has cleaned. Refuses a path that the archive
 * has twice, or that leads through anything but a directory. */
int tree_update_entry(struct tree_update *update, struct archive *in, struct archive_entry *entry, struct error *err);
/* After the last entry: removes the files that the archive lacks, and sets the metadata of the directories. */
int tree_update_finish(struct tree_update *update, struct error *err);
void tree_update_free(struct tree_update *update); /* accepts NULL */

/* ---- file_update.c ---- */

/* Gives the open regular file the data of the archive's current entry. Zeros become holes where blocks change.
 * `unchecked`: see helper__check_space(). */
int file_update_content(int fd, struct archive *in, struct archive_entry *entry, int64_t *unchecked, struct error *err);
/* The same for a range of at most 1 MiB that lies within the file. `path` is for errors. */
int file_update_range(int fd, const char *path, const char *data, size_t size, int64_t offset, int64_t *unchecked,
                      struct error *err);

#endif
