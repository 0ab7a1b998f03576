/* Decides which segments of its disks a backup has, and which of them restic must read (docs/design/backups.md). The
 * member keeps a manifest with the stamps and hashes of the previous backup of each machine and block volume. A segment
 * keeps its stamp only on evidence that it has not changed. */
#ifndef COVEY_HELPERS_ARCHIVE_SEGMENT_PLAN_H
#define COVEY_HELPERS_ARCHIVE_SEGMENT_PLAN_H

#include "segments.h"
#include "server/model/unchanged.h"

enum { DISK_IDENTITY_SIZE = 72 };

struct disk_facts { /* stored in manifests */
    /* Of the content. A snapshot keeps its identity, and the volume itself gets another one in each backup. */
    char identity[DISK_IDENTITY_SIZE];
    char base_identity[DISK_IDENTITY_SIZE]; /* "" without a base */
    int64_t bytes;
    uint64_t segment_count;
    uint64_t inode;
    int64_t settled_ns; /* its change time if that was settled, or else 0 */
};

struct disk_manifest {
    uint64_t run;                       /* counts the backups */
    struct unchanged_baseline baseline; /* of the last volume */
    struct segmented_disks disks;       /* the snapshots, oldest first, and then the volume */
    struct disk_facts *facts;           /* for each disk */
};

struct segment_plan {
    struct restic_session *session;
    struct disk_manifest old, next; /* `old` has no disks if there is no manifest */
    uint64_t stamp;                 /* for the segments that restic must read */
    bool keeps_stamps;              /* restic could skip some segments */
    int64_t reread_bytes, reread_ms;
    const char *changed, *unreadable; /* the first such segment that the evidence takes for unchanged, or NULL */
};

/* ---- segment_plan.c ---- */
/* Opens the disks of the command's volumes, plans, and rereads the segments whose turn has come. */
int segment_plan__create(struct restic_session *session, struct segment_plan *out, struct error *err);
/* After restic's runs. If restic has read a segment that contradicts the evidence, this returns true, and plans again
 * without any. */
bool segment_plan__revise(struct segment_plan *plan);
/* For the backup's record: by the prefix of each volume, its "bytes", the number of its "segments", and its "base". */
json_t *segment_plan__describe(const struct segment_plan *plan);

/* ---- segment_manifest.c ---- */
/* Leaves *out empty if the manifest is missing or damaged. */
void segment_manifest__read(const char *path, struct arena *arena, struct disk_manifest *out);
/* After a failure, the former manifest stays. `scratch` is on the same file system. */
void segment_manifest__write(const struct disk_manifest *manifest, const char *scratch, const char *path);

#endif
