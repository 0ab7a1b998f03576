/* Disks and OVA files from other hypervisors, which arrive like backups (backup_files.h). covey-archive reads them. Any
 * thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_UPLOADED_DISK_H
#define COVEY_SERVER_AGENT_TRANSFER_UPLOADED_DISK_H

#include "covey/internal/v1/backup.pb-c.h"
#include "server/agent/system/specs.h"

enum upload_purpose {
    UPLOAD_FOR_MACHINE,
    UPLOAD_FOR_VOLUME,
    UPLOAD_IS_VOLUME, /* the same, but even a file without a signature or a partition table is a disk */
};
/* Checks and describes the upload, and unpacks it if necessary. *out is NULL if it is neither a disk nor an OVA. */
int host_upload_inspect(struct host *host, const char *id, enum upload_purpose purpose, struct arena *arena,
                        Covey__Internal__V1__ForeignMachine **out, struct error *err);

/* ---- private to the agent ---- */

struct uploaded_disk {
    const char *upload;
    const Covey__Internal__V1__UploadedDisk *disk;
};
/* Writes the disk into an unfinished volume, which has an empty one. `root` means that of a machine. */
int uploaded_disk__convert(struct host *host, const struct uploaded_disk *source, const char *folder, bool root,
                           struct error *err);
int uploaded_disk__create_volume(struct host *host, const struct uploaded_disk *source, const VolumeSpec *volume,
                                 struct error *err);

#endif
