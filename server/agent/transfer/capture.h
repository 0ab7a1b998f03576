/* Creates volumes on this member as copies of others, all at one instant. Every snapshot, backup, copy and replica
 * update of a volume that may be in use gets its data here. Any thread; blocks.
 *
 * A pool that can clone does so at that instant. If it clones file by file, it begins beforehand, and the writers are
 * paused for the files that have changed since. Otherwise a running machine's disks are mirrored beforehand, and file
 * system volumes that are in use are copied in passes, so that the pause of their writers covers only the last changes.
 * A container's root is copied while it is paused, and before the other writers are. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_CAPTURE_H
#define COVEY_SERVER_AGENT_TRANSFER_CAPTURE_H

#include "server/agent/storage/quiesce.h"
#include "server/agent/storage/volume_access.h"
#include "writers.h"
#include <sys/stat.h>

struct capture;

struct capture_part {
    const struct opened_volume *source;
    struct volume_plan plan; /* without content; with `create`, only its pool */
    /* Only for the first part, and optional: creates the volume instead of volumes__make(). */
    int (*create)(void *ud, const struct volume_content *content, struct error *err);
    void *ud;
    const InstanceSpec *owner; /* the instance whose root the copy becomes; NULL keeps the files' IDs */

    /* Private. */
    struct capture *capture;
    enum {
        CAPTURE_CLONE,
        CAPTURE_CLONE_PASSES,
        CAPTURE_FILES,
        CAPTURE_MIRROR,
        CAPTURE_PASSES,
        CAPTURE_UNUSED_DISK
    } method;
    struct volume_content content;
    struct volume_reading reading;
    const char *folder;                 /* the volume that is being filled */
    char *unfinished;                   /* from volumes__make_begin() */
    struct unchanged_baseline baseline; /* from before the first pass of a clone */
    struct stat disk;                   /* the mirrored one, at the instant */
};

/* The caller sets the first block of fields, and those of the parts. */
struct capture {
    struct host *host;
    struct capture_part *parts; /* further ones are custom volumes of the instance whose root is the first */
    size_t count;
    struct rpc_call *call;     /* optional: its end cancels the capture */
    const InstanceSpec *saves; /* optional: the root also gets the state of this machine, as that of `run` */
    const char *run;
    bool skips_guest; /* a machine's guest is not asked to flush and freeze its file systems */
    bool is_paused;   /* the caller has paused the instance, so all parts must be clones */

    const char *consistency; /* the result of capture__run() (server/model/backups/consistency.h) */

    /* Private. */
    struct quiesce quiesce; /* the instance that uses the first source, unless that is a file system volume */
    struct writers writers; /* all other instances that write to sources which are copied file by file */
    struct arena arena;
    bool has_copied; /* the instant has passed */
};

/* Whether the volume's pool can take a snapshot of it, although it cannot clone. */
bool capture__has_snapshots(const struct opened_volume *source);

/* Whether a driver has to copy one of the sources, so that the capture takes time and space. */
bool capture__copies_data(const struct capture *capture);
/* Whether the pools have the space for those copies, and can still take the writes of their instances. */
bool capture__fits(const struct capture *capture);

/* Marks the instance that uses the first source as busy. Call capture__end() after a failure too. */
int capture__begin(struct capture *capture, struct error *err);
/* After a failure, some of the volumes may exist. */
int capture__run(struct capture *capture, struct error *err);
void capture__end(struct capture *capture);
/* All three steps for one part. */
int capture__one(struct capture_part part, const char **consistency, struct error *err);

#endif
