/* Custom volumes of content type `iso`. Each is a block volume whose disk is an uploaded image of a CD. Any thread;
 * blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_ISO_VOLUME_H
#define COVEY_SERVER_AGENT_TRANSFER_ISO_VOLUME_H

#include "server/agent/system/specs.h"

/* Creates the volume from the upload with this ID (backup_files.h). The host never parses its content. */
int iso_volume__create(struct host *host, const char *upload, const VolumeSpec *volume, struct error *err);

#endif
