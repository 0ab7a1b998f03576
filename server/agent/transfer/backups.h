/* Creates and restores backups. Private to the agent. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_BACKUPS_H
#define COVEY_SERVER_AGENT_TRANSFER_BACKUPS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

#define BACKUP_UNFINISHED ".tmp-"

struct unpacking { /* one volume of a backup */
    struct host *host;
    const char *id;
    const InstanceSpec *spec; /* the instance whose root it becomes; NULL for other volumes */
    const char *snapshot;     /* NULL for the instance or the volume itself */
    bool custom, disk, machine;
    const Covey__Internal__V1__VolumeSpec *volume; /* the target, unless it is a root */
    const char *file;                              /* the backup's path */
    const json_t *index;
    unsigned carried; /* see UnpackBackupRequest; `index` is then that volume's entry, with the backup's layout */
    struct backup_pass *pass; /* shared by snapshots that are unpacked together; NULL reads the file separately */
    const char *base;         /* the path of the volume whose clone is being updated; NULL if the target is empty */
    const char *base_id;
    unsigned *omitted; /* collects the metadata that was not restored (server/model/storage/omissions.h) */
};

/* ---- backups.c ---- */
char *backups__path(const struct host *host, const char *id, bool finished); /* the caller frees it */
/* Creates the empty file of an unfinished backup. */
int backups__make_file(struct host *host, const char *id, int *fd, struct error *err);

/* At startup: removes unfinished and uploaded backups, or all backups. */
void backups__clean(struct host *host, bool all);

/* ---- backup_make.c ---- */
int backups__make(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request,
                  Covey__Internal__V1__MakeBackupResponse *out, struct arena *arena, struct error *err);
/* Interrupts the backups that are being written. */
void backups__stop_all(struct host *host);
void backups__free(struct host *host);

/* ---- backup_upload.c ---- */
int backups__upload_part(struct host *host, const Covey__Internal__V1__UploadBackupPartRequest *request,
                         struct arena *arena, Covey__Internal__V1__UploadBackupPartResponse *out, struct error *err);

/* ---- backup_unpack.c ---- */
/* `like` is the preceding snapshot, or NULL. For *omitted, see struct unpacking. */
int backups__restore_instance(struct host *host, const char *id, const InstanceSpec *spec, const VolumeSpec *like,
                              unsigned *omitted, struct error *err);
int backups__restore_volume(struct host *host, const Covey__Internal__V1__UnpackBackupRequest *request,
                            unsigned *omitted, struct error *err);
/* Returns the path in the archive of a volume or, unless `snapshot` is empty, of a snapshot, followed by `suffix`. The
 * caller frees it. */
char *backups__archive_path(const struct unpacking *in, const char *snapshot, const char *suffix);
/* Returns the ID map that the volume's files have in the archive, as JSON. */
json_t *backups__owners(const json_t *index, const struct unpacking *in);

/* ---- backup_streams.c: volumes as streams of their pool's driver ---- */
struct pool;
struct backup_streams {
    json_t *header; /* for the archive */
    int *files;     /* the descriptors that the volumes' "stream" fields refer to */
    size_t count;
    unsigned omitted; /* see server/model/storage/omissions.h */
};
/* Writes the streams, and completes the index and the list of volumes. Free *out after writing the archive, and after a
 * failure. */
int backup_streams__make(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request, json_t *index,
                         json_t *volumes, struct backup_streams *out, struct error *err);
void backup_streams__free(struct backup_streams *streams);
/* Receives all volumes of a backup into the pool, once, and returns the path of one; the caller frees it. They stay
 * until backup_streams__forget(). */
int backup_streams__open(const struct pool *pool, const struct unpacking *in, const char *file, const json_t *index,
                         char **volume, struct error *err);
void backup_streams__forget(struct host *host, const char *id);

#endif
