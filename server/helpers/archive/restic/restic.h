/* The commands that run restic (docs/design/backups.md). Each takes "program" (its path), "repository"
 * (server/agent/restic/runs.h), "cache" and "run" (directories of the daemon), and "stream", a pipe for progress. The
 * command is cancelled when the reader closes that pipe. The exit of the process releases what a command has opened. */
#ifndef COVEY_HELPERS_ARCHIVE_RESTIC_H
#define COVEY_HELPERS_ARCHIVE_RESTIC_H

#include "server/helpers/common/command.h"
#include "server/model/backups/restic_faults.h"
#include "server/model/instances/id_ranges.h"

/* The ID that files of the host's root have in the backup of an unprivileged container. */
#define RESTIC_HOST_ROOT_ID INT64_C(4294967294)
/* The same for the user and the group that own the repository, if it is a directory. */
#define RESTIC_OWNER_ID INT64_C(4294967293)
#define RESTIC_NOBODY_ID 65534 /* the owner that a container sees for such files */
/* A cache that begins empty with each session. The member's own may still have what the repository has lost. */
#define RESTIC_FRESH_CACHE "--cache-dir=/tmp"

enum restic_exit {
    RESTIC_EXIT_FAILED = 1,
    RESTIC_EXIT_INCOMPLETE = 3, /* a snapshot was saved, but may lack files */
    RESTIC_EXIT_NO_REPOSITORY = 10,
    RESTIC_EXIT_LOCKED = 11,
    RESTIC_EXIT_WRONG_PASSWORD = 12,
};
enum { RESTIC_SHORT_ID_DIGITS = 8 };
enum restic_lock { RESTIC_NO_LOCK, RESTIC_SHARED_LOCK, RESTIC_EXCLUSIVE_LOCK };

struct restic_session {
    const json_t *in, *repository;
    struct arena arena;
    int stream;
    int alive;        /* the run directory, with a lock that restic inherits */
    const char *keys; /* the target's keys, from the one that is in use */
    const char *host; /* the host name in this session's locks */
    int guarded;      /* a directory whose file system must keep `free_bytes_min`, or -1 */
    int64_t free_bytes_min;
};

/* A volume's directory, or another one, in restic's root directory. */
struct restic_mount {
    const char *source, *target;
    bool writable;
    int users; /* the user namespace of an idmapped mount, or -1 */
};

/* A file in restic's root directory that is shown instead of another one, if that still has this inode number. */
struct restic_cover {
    const char *source, *target;
    uint64_t inode;
};

struct served_files;
struct stat;

/* One invocation. */
struct restic_run {
    const char **arguments;
    size_t count;
    enum restic_lock lock;
    const struct restic_mount *mounts;
    size_t mount_count;
    const struct served_files *served; /* a file system that is mounted at `served_at`, or NULL */
    const char *served_at;
    const struct restic_cover *covers; /* from that file system */
    size_t cover_count;
    const char *mount_point;      /* a directory on which restic may mount a FUSE file system, or NULL */
    const char *file, *file_text; /* a further file in restic's root directory, or NULL */
    const struct id_ranges *ids;  /* if set, restic reads and writes the files of a container with this map */
    bool keeps_holes;             /* restic cannot preallocate files */
    bool outputs_data;            /* its output goes to the session's stream */
    bool unlocks;                 /* it sees no process of the host, and so takes the session's locks for stale */
    bool needs_all;               /* the first request that fails stops restic, which might go on without the file */
    void (*on_output)(void *ud, const char *line);
    /* Receives each error that restic reports and survives. Returns true if it is harmless. */
    bool (*on_error)(void *ud, const char *message);
    /* Receives each request that has failed for good, except those for locks. Returns true if it is harmless. */
    bool (*on_fault)(void *ud, const struct restic_fault *fault);
    /* Called once, while restic runs. An error stops restic. */
    int (*meanwhile)(void *ud, struct error *err);
    /* Called several times a second until it fails, which stops restic. */
    int (*watch)(void *ud, pid_t restic, struct error *err);
    void *ud;

    /* The result. */
    int exit_code;
    int64_t errors; /* that were not harmless */
    char first_error[ERROR_TEXT_MAX / 2], last_message[ERROR_TEXT_MAX / 2];
};

/* ---- restic_session.c ---- */
int restic__open(const json_t *in, struct restic_session *out, struct error *err);
void restic__close(struct restic_session *session);
/* Appends arguments, which must outlive the run. */
#define RESTIC_ADD(session, run, ...) restic__add(session, run, (const char *const[]){__VA_ARGS__, NULL})
void restic__add(struct restic_session *session, struct restic_run *run, const char *const *arguments);
/* Runs restic until it exits, with each key in turn, and waits for other locks. Succeeds whatever its exit code is. */
int restic__try(struct restic_session *session, struct restic_run *run, struct error *err);
/* Returns the error that describes the run's exit code, or STATUS_OK. */
int restic__result(const struct restic_run *run, struct error *err);
/* Both steps. */
int restic__run(struct restic_session *session, struct restic_run *run, struct error *err);
/* For long work between runs: fails if the command is cancelled. */
int restic__check_wanted(const struct restic_session *session, struct error *err);
/* Sends a line to the daemon, and takes `message`. */
void restic__send(const struct restic_session *session, json_t *message);
/* The argument that names a directory in the command's "snapshot". */
const char *restic__subtree(struct restic_session *session, const char *path);
/* The argument that includes exactly this path. */
const char *restic__include(struct restic_session *session, const char *path);

/* ---- restic_maintenance.c ---- */
/* Sends the list of snapshots to the daemon. With `damaged`, which has short IDs as keys, the list is read again. */
int restic__send_snapshots(struct restic_session *session, const json_t *damaged, struct error *err);

/* ---- restic_sandbox.c ---- */
struct restic_descriptors {
    int output, messages;
    int served; /* the mount of the run's `served`, or -1 */
};
int restic__start(struct restic_session *session, const struct restic_run *run, struct restic_descriptors fds,
                  pid_t *pid, struct error *err);

/* ---- restic_update.c: prepares a volume that has the files of another part of the snapshot ---- */
struct restic_selection {
    bool all;
    const char **paths; /* otherwise: all that differs is at or below these */
    size_t count;
    bool disk_differs;
};
/* Whether a path in a volume, with a leading slash, is restored. */
bool restic__belongs(const char *path);
/* The functions below work on the working directory. This one also removes what restic could not replace. */
int restic__compare(struct restic_session *session, const char *base, const char *path, struct restic_selection *out,
                    struct error *err);
int restic__break_links(struct error *err);
int restic__resize_disk(int64_t bytes, struct error *err);
int restic__punch_disk(struct error *err);

/* ---- restic_flags.c ---- */
#define RESTIC_FLAGS "/backup/flags"
/* Sees each regular file and directory of a volume. The path begins with "rootfs", and is escaped as in URLs. */
struct restic_observer {
    void (*visit)(void *ud, int fd, const struct stat *st, const char *path);
    void *ud;
};
char *restic__unescape(struct arena *arena, const char *text, size_t length);
/* Writes the volume's list to `file` if it has any flags or privileged attributes. */
int restic__list_flags(const char *volume, const char *file, struct restic_observer observer, bool *found,
                       struct error *err);
/* These two work on the volume in the working directory, with the list of this volume of the snapshot. The first undoes
 * the second. Without `privileged`, what only the host's root can set is added to *omitted (omissions.h). */
int restic__clear_flags(struct restic_session *session, const char *prefix, struct error *err);
int restic__set_flags(struct restic_session *session, const char *prefix, bool privileged, unsigned *omitted,
                      struct error *err);

/* ---- restic_restore.c ---- */
/* For `backup`: fills the directory "volume" from the repository, before it is packed. */
int restic__restore_for_export(const json_t *in, const json_t *volume, struct error *err);

#endif
