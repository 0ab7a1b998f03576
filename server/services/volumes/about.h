/* Describes a custom volume and its snapshots as LXD's backups do, for import.h. The caller owns the results. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_ABOUT_H
#define COVEY_SERVER_SERVICES_VOLUMES_ABOUT_H

#include "volumes.h"
#include <jansson.h>

/* Has the keys "volume" and "volume_snapshots". */
json_t *about_volume(const struct volume *volume, const struct volume_snapshot *snapshots, size_t count,
                     struct arena *arena);
json_t *about_message(const ProtobufCMessage *message); /* as REST shows it */

#endif
