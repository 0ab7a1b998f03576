/* The UID/GID map of a custom volume's files, and how containers with other maps see them (security.shifted,
 * security.unmapped). Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUME_IDS_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUME_IDS_H

#include "covey/internal/v1/volume.pb-c.h"
#include "server/model/instances/id_ranges.h"

struct host;

/* The map that the files of a new custom volume or snapshot get. The caller frees `out`, which must be empty. */
void volume_ids__new(const struct host *host, const Covey__Internal__V1__VolumeSpec *volume, struct id_ranges *out);

/* Applies the keys initial.* to the root directory of a new, empty volume at `path`, whose files have the map `ids`. */
int volume_ids__set_initial(const Covey__Internal__V1__VolumeSpec *volume, const char *path,
                            const struct id_ranges *ids, struct error *err);

/* Whether the owners of the files at `path` must be changed before a container with the map `container` mounts them. */
bool volume_ids__need_change(const struct host *host, const Covey__Internal__V1__VolumeSpec *volume, const char *path,
                             const struct id_ranges *container);

/* Records that the files of an unmapped volume have the host's IDs. Does nothing for other volumes. */
int volume_ids__record_unmapped(const struct host *host, const Covey__Internal__V1__VolumeSpec *volume,
                                const char *path, struct error *err);

/* *out: the map of the idmapped mount that the container needs, as a new reference; NULL for a plain bind mount. */
int volume_ids__for_mount(const struct host *host, const Covey__Internal__V1__VolumeSpec *volume, const char *path,
                          const struct id_ranges *container, json_t **out, struct error *err);

#endif
