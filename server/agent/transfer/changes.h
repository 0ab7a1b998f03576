/* The file copier between members (server/helpers/archive/changes/changes.h), for moves, replicas and refreshes. The
 * target sends the manifest of its copy and closes its side of the call, and the source answers with the changes. The
 * call may be FetchChanges or SyncVolume. The functions block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_CHANGES_H
#define COVEY_SERVER_AGENT_TRANSFER_CHANGES_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/specs.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/storage/copy_scope.h"

#define CHANGES_MANIFEST VOLUME_MARKS "manifest" /* in a volume that expects another pass */

struct change_target {
    struct host *host;
    const char *folder; /* a delta (deltas.h) records the changes */
    const char *former; /* for a difference: the volume that the folder is a clone of */
    enum copy_scope scope;
    struct id_ranges ids;   /* for COPY_MAPPED; borrowed */
    int manifest;           /* of the folder; -1 if that is empty, or if the source knows its content */
    const char *next;       /* the file for the next manifest; NULL if no pass follows */
    bool unflushed;         /* the caller writes the folder to disk */
    int64_t entries, bytes; /* the result: how much was written */
};

struct change_source {
    struct host *host;
    enum copy_scope scope;
    bool last, in_use, flush, without_disk; /* see helper__send_changes() */
    int manifest;                           /* -1 if the copy is empty */
    const char *earlier;         /* instead of a manifest: the path of a snapshot that the copy is a mirror of */
    struct rpc_call *call;       /* receives the changes, */
    struct change_target *local; /* unless the target is on this member */
};

/* ---- on the source ---- */

/* Sets source->manifest to a temporary file, which the caller closes after a success. */
int changes__receive_manifest(struct change_source *source, struct error *err);
/* Sends the changes of the volume at `path`. `ud` is a struct change_source, as volumes__read() passes it. */
int changes__send(void *ud, const char *path, struct error *err);

/* ---- on the target ---- */

/* Reads all files of a volume, and writes their manifest to the file `to`. `without_disk` lists a disk as a hole. */
int changes__describe(struct host *host, const char *folder, enum copy_scope scope, bool without_disk, const char *to,
                      struct error *err);
/* Runs the exchange to the end of the call. `ud` is a struct change_target, as transfer__call() passes it. */
int changes__fetch(void *ud, struct rpc_call *stream, struct error *err);
/* Both steps: makes `folder` equal to the source. It has the files of `content`, which is the folder itself or the base
 * of that delta. */
int changes__mirror(struct host *host, const char *folder, const char *content, enum copy_scope scope,
                    struct rpc_call *stream, struct error *err);

/* ---- within this member ---- */

/* One pass from a volume that may be in use to the unfinished volume `folder`, which gets the same UID/GID map. After
 * the `last` one, the caller writes the folder to disk. After a failure, the folder must be discarded. */
int changes__copy_here(struct host *host, const char *volume, const char *folder, bool last, struct error *err);

/* ---- bytes on such a call ---- */

/* Sends the rest of `fd`, and adds its size to *bytes. */
int changes__send_data(struct rpc_call *call, int fd, int64_t *bytes, struct error *err);
/* Writes data to `fd`, up to the peer's last message or an empty one. Sets *refused if the writing has failed, rather
 * than the call. */
int changes__receive_data(struct rpc_call *call, int fd, bool *refused, struct error *err);

#endif
