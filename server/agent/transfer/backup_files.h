/* The backup files of this member, for the daemon's upload and export code. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_BACKUP_FILES_H
#define COVEY_SERVER_AGENT_TRANSFER_BACKUP_FILES_H

#include "server/agent/system/specs.h"
#include <jansson.h>

struct host_backup_upload {
    char id[37];
    int fd;
    int64_t unchecked; /* bytes written since the last check of the disk space */
};

/* Receives a backup for a restore. The file is kept until it is removed or the daemon restarts. */
int host_backup_begin(struct host *host, struct host_backup_upload *out, struct error *err);
int host_backup_write(struct host_backup_upload *upload, const void *data, size_t len, struct error *err);
/* Call this after a failed host_backup_begin() too. */
void host_backup_end(struct host *host, struct host_backup_upload *upload, bool keep);
/* Returns the backup's index.yaml, with all values as strings. The caller releases *index. */
int host_backup_index(struct host *host, const char *id, json_t **index, struct error *err);
/* The same for an upload that may end after index.yaml. The result lacks "disk_bytes". */
int host_backup_head_index(struct host *host, const char *id, json_t **index, struct error *err);
/* Opens the file for reading. The caller closes it. */
int host_backup_open(struct host *host, const char *id, int *fd, int64_t *size, struct error *err);
/* Returns the file's path for a helper program, or NULL with NOT_FOUND. The caller frees it. */
char *host_backup_path(const struct host *host, const char *id, struct error *err);
/* For a helper that writes the upload's file itself: fails if the disk is nearly full. */
int host_backup_check_space(const struct host_backup_upload *upload, struct error *err);
struct host_backup_set {
    struct host_backup_upload *files; /* archives: the instance's, and then one for each entry of `list` */
    size_t count;
    json_t *list; /* see server/services/instances/create/carried_volumes.h */
    const char *compression;
};
/* Fills the new upload `id` with one backup of the instance and its own volumes. */
int host_backup_join(struct host *host, const struct host_backup_set *set, const char *id, struct error *err);
/* A missing backup is not an error. */
void host_backup_remove(struct host *host, const char *id);

#endif
