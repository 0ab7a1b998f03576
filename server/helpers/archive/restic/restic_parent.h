/* Decides which files restic may take from the previous snapshot, its parent (docs/design/unchanged.md). restic skips
 * every file that has the inode, size and times of the parent's. The member therefore keeps a manifest of each parent,
 * and a child process scans the volumes for the files that restic must read nevertheless. */
#ifndef COVEY_HELPERS_ARCHIVE_RESTIC_PARENT_H
#define COVEY_HELPERS_ARCHIVE_RESTIC_PARENT_H

#include "restic.h"
#include "server/model/unchanged.h"
#include <stdio.h>

enum {
    RESTIC_ID_DIGITS = 64,
    RESTIC_HASH_KEY_BYTES = 16,
    RESTIC_REREADS_MAX = 200, /* restic compares each path with each pattern; above this, it reads all files */
};

/* The start of a manifest. Each volume follows, sorted by prefix: the prefix, the directory of a snapshot, and its
 * entries as in changes.h.
 * A regular file has at most one piece, with the hash of the contents that the snapshot has. */
struct parent_header {
    uint64_t format;
    uint64_t host_epoch; /* of the manifest's directory; after a boot, a manifest only reveals silent changes */
    uint64_t run;        /* counts the backups */
    struct unchanged_baseline baseline; /* of the last volume */
    int64_t read_until_ns;              /* if that volume was read in place: when restic had finished; otherwise 0 */
    uint8_t key[RESTIC_HASH_KEY_BYTES]; /* of the hashes */
    char snapshot[RESTIC_ID_DIGITS + 8];
};

struct restic_parent {
    struct restic_session *session;
    struct parent_header old, next;
    FILE *old_file, *next_file; /* either may be NULL */
    bool skips_disks;           /* they are stored in segments; set before restic__begin_scan() */
    bool reads_all;             /* restic must use no parent */
    pid_t scanner;              /* or 0 */
    int results;                /* a pipe from the scanner */

    /* After restic__await_scan(). */
    bool is_scanned;
    json_t *rereads;  /* patterns for the files that restic must read although it would skip them */
    json_t *suspects; /* of those, the ones that appear unchanged and have no hash: host paths by snapshot paths */
    json_t *silent;   /* the first files that differ although they appear unchanged */
    json_t *unreadable;
    int64_t silent_count, unreadable_count;
};

/* ---- restic_parent.c ---- */
/* Before restic starts: reads the manifest and starts the scan. Needs restic__end_scan(), after a failure too. */
int restic__begin_scan(struct restic_session *session, struct restic_parent *out, struct error *err);
/* Fails only if the command is cancelled. Sets `reads_all` if the scan has failed or found too many files. */
int restic__await_scan(struct restic_parent *parent, struct error *err);
void restic__end_scan(struct restic_parent *parent);
/* restic has found data in the file `item` that the repository lacked. */
void restic__note_new_data(struct restic_parent *parent, const char *item);
/* Makes the snapshot the parent of the next backup. After a failure, the former one stays the parent. */
void restic__keep_parent(struct restic_parent *parent, const char *snapshot);
/* Describes the silent changes for an operator, or returns "". The text lives in the session's arena. */
const char *restic__describe_silent_changes(const struct restic_parent *parent);

/* ---- restic_scan.c ---- */
/* Writes the next manifest, and fills the results. Returns false if restic must read all files. */
bool restic__scan(struct restic_parent *parent);
/* Adds a file to `silent` or `unreadable`. */
void restic__add_finding(json_t *names, int64_t *count, const char *path);

#endif
