/* The directories for image files and backups, which can be placed on custom volumes. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_OWN_FOLDERS_H
#define COVEY_SERVER_AGENT_STORAGE_OWN_FOLDERS_H

#include "server/agent/system/specs.h"

/* At startup: mounts their volumes and removes the remains of an interrupted move. */
void own_folders__find(struct host *host);
/* Replaces them with empty directories in the state directory, and leaves the volumes as they are. */
void own_folders__give_up(struct host *host);

/* Keeps the directories from moving while the caller creates or removes a file in them. */
void own_folders__pin(struct host *host);
void own_folders__unpin(struct host *host);

/* Moves `folder` ("images" or "backups") to a custom volume, or to the state directory if `volume` is NULL. Blocks
 * until everything is copied; an error leaves the files where they were. FAILED_PRECONDITION if the volume is not
 * empty, or while a file is being written. *lost reports that the previous volume is gone or cannot be mounted, so the
 * directory is now empty. */
int host_folder_move(struct host *host, const char *folder, const VolumeSpec *volume, bool *lost, struct error *err);

#endif
