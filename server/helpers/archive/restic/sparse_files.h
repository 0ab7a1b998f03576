/* Large sparse files in a restic snapshot. restic would read all their holes, so it sees each of them in a packed form:
 * a map, and the blocks that have data. It has the same metadata, but another name. The form is in
 * docs/reference/backup-format.md, and the reasons in docs/design/backups.md.
 *
 * A packed file begins with the *token* that the backup's record has as "sparse". No instance knows the token. */
#ifndef COVEY_HELPERS_ARCHIVE_SPARSE_FILES_H
#define COVEY_HELPERS_ARCHIVE_SPARSE_FILES_H

#include "restic.h"
#include <stdio.h>
#include <sys/stat.h>

#define SPARSE_DIRECTORY "/sparse"            /* in restic's root directory, outside the snapshot */
#define SPARSE_SUFFIX ".covey-sparse"         /* of the name, so that nobody takes it for the real file */
#define SPARSE_ATTRIBUTE "user.covey.sparse." /* and the token; its value is the size of the file */

enum { SPARSE_BLOCK_BYTES = 4096, SPARSE_TOKEN_DIGITS = 32 };

struct sparse_map {
    int64_t bytes;       /* the size of the file */
    int64_t data_blocks; /* of all extents */
    struct sparse_extent {
        int64_t first, blocks;
        int64_t preceding; /* the blocks of all earlier extents */
    } * extents;           /* sorted */
    size_t count;
};

/* ---- sparse_map.c ---- */
/* Whether a file with this metadata may be worth packing. */
bool sparse__is_candidate(const struct stat *st);
bool sparse__is_worth_packing(const struct sparse_map *map);
/* Returns false if the file system cannot tell. Needs sparse_map__free() in any case. */
bool sparse_map__find(int fd, int64_t bytes, struct sparse_map *out);
/* The blocks that precede the data in the packed form. */
void sparse_map__format(const struct sparse_map *map, const char *token, struct buf *out);
enum sparse_form { SPARSE_PLAIN, SPARSE_PACKED, SPARSE_DAMAGED };
/* Reads those blocks into `head`, or else the first block of a plain file. A read error counts as damage. */
enum sparse_form sparse_map__read(FILE *in, const char *token, struct buf *head, struct sparse_map *out);
void sparse_map__free(struct sparse_map *map);

/* ---- sparse_view.c: in a backup ---- */
struct sparse_files {
    char token[SPARSE_TOKEN_DIGITS + 1];
    bool is_unprivileged; /* restic runs in a user namespace */
    struct sparse_file *items;
    size_t item_count;
    struct restic_cover *covers; /* one for each name of those */
    size_t count;
    json_t *linked; /* the positions of the items with several names, by device and inode */
};
/* Adds the open file if it is worth packing. `path` is its name in the snapshot, and must outlive `files`. `users` is
 * that of its volume's restic_mount. */
void sparse_files__add(struct sparse_files *files, int fd, int users, const char *path, struct arena *arena);
/* Shows the packed forms as the directory SPARSE_DIRECTORY. */
const struct served_files *sparse_files__view(struct sparse_files *files, struct arena *arena);

/* ---- sparse_mounts.c ---- */
/* In restic's root directory, after the volumes and that view are mounted. Leaves the real files where it cannot
 * cover them, and covers all names of a file or none. */
int sparse__mount_covers(const struct restic_cover *covers, size_t count, struct error *err);

/* ---- sparse_unpack.c: in a restore ---- */
/* These two work on the volume in the working directory. Before restic updates that, the first clones its large sparse
 * files, and returns descriptors by path. The second unpacks and renames packed files, shares their unchanged data
 * with those clones, and takes `clones`, which may be NULL. */
json_t *sparse__keep_clones(void);
int sparse__unpack_volume(const char *token, json_t *clones, struct error *err);
/* Copies a packed file as its plain content. Returns false after a failure. */
bool sparse__unpack_stream(const char *token, FILE *in, int out);

#endif
