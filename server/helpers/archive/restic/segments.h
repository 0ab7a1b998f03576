/* A disk in a restic snapshot: a directory of segments, which restic can skip one by one. The layout is in
 * docs/reference/backup-format.md, and the reasons in docs/design/backups.md. */
#ifndef COVEY_HELPERS_ARCHIVE_SEGMENTS_H
#define COVEY_HELPERS_ARCHIVE_SEGMENTS_H

#include "restic.h"

#define SEGMENTS_DIRECTORY "/backup/disks"
#define SEGMENT_GROUP_FORMAT "%05zu"
#define SEGMENT_FORMAT "%08zu"

enum {
    SEGMENT_BYTES = 4 << 20,
    GROUP_SEGMENTS = 256, /* in one directory, whose record restic stores again if one of them changes */
    SEGMENT_KEY_BYTES = 16,
    SEGMENT_HASH_BYTES = 16,
};

enum segment_flag {
    SEGMENT_ZERO = 1 << 0,   /* its file is empty */
    SEGMENT_HASHED = 1 << 1, /* `hash` is set */
    /* In a backup. */
    SEGMENT_CONTRADICTED = 1 << 2, /* restic has read it, and got data with another hash */
    /* In a restore. Without these, restic sees a file that is already right. */
    SEGMENT_OUTDATED = 1 << 3, /* restic compares the file, and writes what differs */
    SEGMENT_MISSING = 1 << 4,  /* restic has to create the file */
    SEGMENT_BLANK = 1 << 5,    /* the disk had only zeros there */
};

struct segment { /* stored in manifests */
    uint64_t index, flags;
    /* restic sees it in the inode number. One stamp never stands for two contents of a segment. */
    uint64_t stamp;
    uint8_t hash[SEGMENT_HASH_BYTES];
};

struct segmented_disk {
    const char *name; /* of its directory */
    int64_t bytes;
    /* A segment that is not listed equals that of this disk. If there is none, it has only zeros. */
    struct segmented_disk *base;
    struct segment *segments; /* sorted by index */
    size_t count;
    int fd;
};

struct segmented_disks {
    struct segmented_disk *items;
    size_t count;
    uint8_t key[SEGMENT_KEY_BYTES]; /* of the hashes */
    _Atomic int64_t *read_bytes;    /* by restic; after segments__share() */
};

/* ---- segments.c ---- */
/* The number of segments of a disk with this size. */
size_t segments__count(int64_t bytes);
size_t segments__length(const struct segmented_disk *disk, size_t index);
/* The directory for the volume with this prefix. */
const char *segments__name(const char *prefix, struct arena *arena);
/* Returns the position of the first listed segment whose index is not below this one. */
size_t segments__seek(const struct segmented_disk *disk, size_t index);
/* Returns NULL if the segment is not listed. */
struct segment *segments__find(const struct segmented_disk *disk, size_t index);
/* Returns the disk, this one or a base, that has the segment's data. NULL if the segment has only zeros. */
struct segmented_disk *segments__source(struct segmented_disk *disk, size_t index);
/* Returns the first index from this one on that the disk or a base lists, or SIZE_MAX. `disk` may be NULL. */
size_t segments__next(const struct segmented_disk *disk, size_t index);
void segments__append(struct segmented_disk *disk, struct segment segment);
/* Moves the lists into memory that children share. Nothing can be appended afterwards. */
void segments__share(struct segmented_disks *disks);
/* Reads the whole segment from `fd`. Returns 0 or an errno value. */
int segments__read(const struct segmented_disk *disk, size_t index, char *data);
void segments__hash(const struct segmented_disks *disks, const char *data, size_t length,
                    uint8_t out[SEGMENT_HASH_BYTES]);
bool segments__are_zeros(const char *data, size_t length);

/* ---- segment_view.c ---- */
/* Shows the disks, after segments__share(), as the directory SEGMENTS_DIRECTORY. A file that is read gets its hash. */
const struct served_files *segment_view__files(struct segmented_disks *disks, struct arena *arena);
/* Makes a range of the disk read as zeros. Returns 0 or an errno value. */
int segment_view__clear(int fd, int64_t offset, size_t length);

/* ---- segment_restore.c; the command has "snapshot", and "disks" as `restic-backup` has returned them ---- */
/* Lists the segments of all disks of the snapshot. Their `fd` is -1. */
int segments__list(struct restic_session *session, enum restic_lock lock, struct segmented_disks *out,
                   struct error *err);
struct segmented_disk *segments__disk_of(const struct segmented_disks *disks, const char *prefix, struct arena *arena);
/* Writes the disk of the volume `prefix` to the file, which is empty or has the disk of the volume `base`. */
int segments__restore(struct restic_session *session, const char *prefix, const char *base, int fd, struct error *err);

#endif
