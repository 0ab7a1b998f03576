/* Turns the files of a machine from a backup or another server into a volume (storage/machine_volume.h). They have the
 * layout of LXD, with the metadata and the machine's state in one directory, and are untrusted. `folder` is an
 * unfinished volume that nothing else uses. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MACHINE_IMPORT_H
#define COVEY_SERVER_AGENT_TRANSFER_MACHINE_IMPORT_H

#include "server/agent/system/specs.h"

#define MACHINE_INCOMING ".incoming" /* the directory of the volume in which those files arrive */

/* Creates the directory for the files, and an empty disk if the volume has none. */
int machine_import__begin(const char *folder, struct error *err);
/* Replaces the volume's metadata and state with those that have arrived, and its disk if that is among them. Discards
 * all other files, and gives the volume the host's UID/GID map. */
int machine_import__finish(struct host *host, const char *folder, struct error *err);
/* Refuses a disk that is larger than the `size` of the instance's root device, which is what its project counts. */
int machine_import__check_size(const InstanceSpec *spec, const char *folder, struct error *err);
/* Refuses a disk that is a file of another hypervisor, which incus-migrate sends as it is if it cannot convert it. */
int machine_import__check_raw(const char *folder, struct error *err);

#endif
