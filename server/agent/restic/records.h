/* The record of a restic backup: the small object in the target that names its snapshot, and so makes it a backup. A
 * member that restores a backup holds its record in place of an uploaded archive. Any thread.
 *
 * A record is JSON with "format", "snapshot", "index" (as in an archive), "config" (the path of the configuration
 * in an archive), "bytes", "added_bytes", "flagged" (the volumes that have flags of chattr) and "volumes". Those are
 * the snapshots, oldest first, and then the instance or volume, each with "prefix", "folder", "disk", "machine",
 * "disk_bytes" and "disk_used_bytes". Format 2 adds "disks", which are stored in segments
 * (server/helpers/archive/restic/segment_plan.h), and format 3 instead "sparse" (sparse_files.h there). "data_bytes" is
 * the space that the last volume's files need; version 0.5 does not write it. */
#ifndef COVEY_SERVER_AGENT_RESTIC_RECORDS_H
#define COVEY_SERVER_AGENT_RESTIC_RECORDS_H

#include "runs.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/unchanged.h"

enum { RESTIC_FORMAT_FILES = 1, RESTIC_FORMAT_SEGMENTS = 2, RESTIC_FORMAT_SPARSE = 3 };

/* The format that a record with these keys has. */
int restic_record_format(const json_t *record);

/* ---- saving.c ---- */

enum { RESTIC_SILENT_CHANGES_SIZE = 1024 };
/* The form in which a backup reads its last volume. */
enum restic_view { RESTIC_VIEW_IN_PLACE, RESTIC_VIEW_SNAPSHOT, RESTIC_VIEW_COPY };

struct restic_saving {
    /* MakeBackupRequest.restic: JSON with "repository", "key", "subject" and "host". With "disk_owner", the ID of the
     * machine's root or the block volume, its disk is stored in segments. */
    const char *job;
    const char *index; /* as JSON */
    const char *config;
    const json_t *volumes; /* as `covey-archive backup` takes them */
    const PoolSpec *pool;  /* that has them */
    const char *file;      /* exists, and receives the record; removing it cancels the backup */
    bool read_all;
    enum restic_view view;
    struct unchanged_baseline baseline; /* of the last volume, from before its snapshot or copy */
    bool in_use;                        /* a running instance could write to that volume */
    /* Receives a text about the files that differ although they appear to be unchanged, or "". */
    char (*silent_changes)[RESTIC_SILENT_CHANGES_SIZE];
    void (*report)(void *ud, const struct restic_progress *progress);
    void *ud;
};
/* Saves the volumes as a snapshot. Blocks. */
int restic_save(struct host *host, const struct restic_saving *saving, struct error *err);

/* ---- records.c ---- */

/* Registers the upload `id`, whose file at `path` is a record from this repository. Only the daemon's own downloads are
 * registered, so a file that a client uploads is never taken for a record. */
int restic_upload_add(const char *id, const char *path, const json_t *repository, struct error *err);
/* Also stops what is being restored from it. An unknown ID is not an error. */
void restic_upload_remove(const char *id);
bool restic_upload_exists(const char *id);

struct restic_upload {
    json_t *repository, *record; /* must not be changed */
};
/* Returns false if the upload is not a record. Otherwise call restic_upload_close(). */
bool restic_upload_open(const char *id, struct restic_upload *out);
void restic_upload_close(struct restic_upload *upload);
/* Returns the index in the form of `covey-archive backup-index`, with "data_bytes" and "counts_holes", or NULL if the
 * upload is not a record. The caller releases it. */
json_t *restic_upload_index(const char *id);
/* Returns the volume with this prefix, or NULL. */
const json_t *restic_record_volume(const json_t *record, const char *prefix);

/* Notes which volume of the record a volume of this member has received, and looks that up. The caller frees the
 * prefix, which is NULL if the volume is unknown. */
void restic_upload_note(const char *id, const char *volume, const char *prefix);
char *restic_upload_prefix(const char *id, const char *volume);
/* Counts `more` restored bytes, and sets *total. Returns false if the upload is not a record, or was removed. */
bool restic_upload_progress(const char *id, int64_t more, int64_t *total);

/* ---- restoring.c; these block ---- */

struct restic_filling {
    const char *id; /* of the upload */
    const char *prefix;
    const char *volume; /* the ID of the new volume; NULL if it will not be a base */
    const char *base;   /* the ID of the volume, from the same upload, of which `folder` is a clone; or NULL */
    const char *folder;
    const struct id_ranges *ids;
    bool block;        /* a block volume, which takes only the disk of a machine */
    bool privileged;   /* the files may get the metadata that only the host's root can set */
    unsigned *omitted; /* collects the metadata that was not restored (server/model/storage/omissions.h) */
};
int restic_fill(struct host *host, const struct restic_filling *filling, struct error *err);

struct restic_export {
    const char *id;   /* of the upload */
    const char *file; /* exists, and receives the archive; a directory beside it holds one volume at a time */
    const char *compression;
    bool (*is_wanted)(void *ud);
    void *ud;
};
/* Writes the backup as an archive that can be imported. */
int restic_export(struct host *host, const struct restic_export *export, struct error *err);

#endif
