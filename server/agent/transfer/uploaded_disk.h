/* Disks, OVA files and backups of Proxmox VE, which arrive like covey's backups (backup_files.h). covey-archive reads
 * them. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_UPLOADED_DISK_H
#define COVEY_SERVER_AGENT_TRANSFER_UPLOADED_DISK_H

#include "covey/internal/v1/backup.pb-c.h"
#include "server/agent/system/specs.h"

enum upload_purpose {
    UPLOAD_FOR_MACHINE,
    UPLOAD_FOR_VOLUME,
    UPLOAD_IS_VOLUME, /* the same, but even a file without a signature or a partition table is a disk */
};
/* Checks and describes the upload, and unpacks it if necessary. *out is NULL if it is none of those. */
int host_upload_inspect(struct host *host, const char *id, enum upload_purpose purpose, struct arena *arena,
                        Covey__Internal__V1__ForeignMachine **out, struct error *err);

/* ---- private to the agent ---- */

struct uploaded_disk {
    const char *upload;
    const Covey__Internal__V1__UploadedDisk *disk;
};
/* Writes the disk into the unfinished root volume of a machine, which has an empty one. */
int uploaded_disk__convert_root(struct host *host, const struct uploaded_disk *source, const char *folder,
                                struct error *err);

/* These two set *omitted to the metadata of a container's files that was left out (omissions.h). */
int uploaded_disk__create_container(struct host *host, const struct uploaded_disk *source, const InstanceSpec *spec,
                                    unsigned *omitted, struct error *err);
/* Creates the custom volume of a request that has a `disk`. Its `others` are further disks of the same VMA file. */
int uploaded_disk__create_volumes(struct host *host, const Covey__Internal__V1__UnpackBackupRequest *request,
                                  unsigned *omitted, struct error *err);

#endif
