/* Backups on this member: their files, and the work that makes and restores them. Private to server/agent. */
#ifndef COVEY_SERVER_HOST_BACKUPS_H
#define COVEY_SERVER_HOST_BACKUPS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

#define BACKUP_UNFINISHED ".tmp-"

struct unpacking { /* one volume of a backup */
    struct host *host;
    const char *id;
    const InstanceSpec *spec; /* whose root it will be; NULL: another volume */
    const char *snapshot;     /* its name; NULL: the instance or the volume itself */
    bool custom, disk;
    const Covey__Internal__V1__VolumeSpec *volume; /* that it will be, unless it is a root */
    const char *file;                              /* of the backup */
    const json_t *index;
    struct backup_pass
        *pass; /* shared by the snapshots that are unpacked together; NULL: the file is read for this one */
};

/* ---- backups.c ---- */
char *backups__path(const struct host *host, const char *id, bool finished); /* caller frees */
/* The path of the finished backup, or else of the upload; the caller frees it. NULL with NOT_FOUND. */
char *backups__find(const struct host *host, const char *id, struct error *err);
/* An empty file that is not finished. */
int backups__make_file(struct host *host, const char *id, int *fd, struct error *err);

/* At startup: removes unfinished and uploaded backups, or all backups. */
void backups__clean(struct host *host, bool all);

/* ---- backup_make.c ---- */
int backups__make(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request,
                  Covey__Internal__V1__MakeBackupResponse *out, struct error *err);
/* Interrupts the backups that are being written. */
void backups__stop_all(struct host *host);
void backups__free(struct host *host);

/* ---- backup_unpack.c ---- */
int backups__restore_instance(struct host *host, const char *id, const InstanceSpec *spec, struct error *err);
int backups__restore_volume(struct host *host, const Covey__Internal__V1__UnpackBackupRequest *request,
                            struct error *err);
/* The ids that the files of this volume have in the archive, as JSON. */
json_t *backups__owners(const json_t *index, const struct unpacking *in);

/* ---- backup_streams.c: volumes as streams of their pool's driver ---- */
struct pool;
struct backup_streams {
    json_t *header; /* for the archive */
    int *files;     /* which the fields "stream" of the volumes name */
    size_t count;
};
/* Completes the index and the list of volumes. Free *out, whatever is returned, when the archive is written. */
int backup_streams__make(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request, json_t *index,
                         json_t *volumes, struct backup_streams *out, struct error *err);
void backup_streams__free(struct backup_streams *streams);
/* A volume of a backup, received into the pool with all others of it; the caller frees *volume. They stay until the backup is forgotten. */
int backup_streams__open(const struct pool *pool, const struct unpacking *in, const char *file, const json_t *index,
                         char **volume, struct error *err);
void backup_streams__forget(struct host *host, const char *id);

#endif
