/* Chooses the ID map of a container, and records which map the files of a volume have. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_IDMAPS_H
#define COVEY_SERVER_AGENT_STORAGE_IDMAPS_H

#include "server/agent/system/specs.h"
#include "server/model/instances/id_ranges.h"
#include <jansson.h>

/* Checks that this host can provide the IDs that the configuration requests. */
int idmap__validate(struct host *host, const InstanceSpec *spec, struct error *err);
/* Returns the map for the container's next start, and reserves an isolated range. *base is the start of that range, or
 * 0. The caller frees *out, after a failure too. */
int idmap__wanted(struct host *host, const InstanceSpec *spec, const char *key, struct id_ranges *out, int64_t *base,
                  struct error *err);
/* The same for the start itself, after owners__follow(). Fails if the volume's files have another map. */
int idmap__start(struct host *host, const InstanceSpec *spec, const char *key, const char *volume,
                 struct id_ranges *out, int64_t *base, struct error *err);
/* Returns the map that the first start of a new volume will use, and adds it to the helper's arguments. */
void idmap__new(struct host *host, const InstanceSpec *spec, struct id_ranges *out, json_t *helper_args);
/* Whether the volume's files have this map. */
bool idmap__has(const struct host *host, const char *volume, const struct id_ranges *ids);
/* Records in a volume that its files have this map. */
int idmap__record(const struct host *host, const char *folder, const struct id_ranges *ids, struct error *err);
/* Returns the volatile keys that describe the map of the next start and the map of the files. */
void idmap__next(struct host *host, const InstanceSpec *spec, struct arena *arena,
                 Covey__Internal__V1__InstanceKeys **out);
/* Appends the volatile keys that describe the map of a starting container. */
void idmap__tell(const struct id_ranges *ids, int64_t base, struct volatile_key **keys, size_t *key_count);
/* Checks that `file`, /etc/subuid or /etc/subgid, delegates the range to root. */
int idmap__check_allowed(const char *file, bool group, const struct id_range *range, struct error *err);

#endif
