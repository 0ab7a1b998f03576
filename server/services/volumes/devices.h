/* Checks disk devices that attach custom volumes against the database, inside transactions. `project` is the
 * instance's. A bound disk (bindings.h) means its volume, which counts as missing on another member and in another
 * project. Only an unbound disk means the volume of its name. */
#ifndef COVEY_SERVER_VOLUMES_DEVICES_H
#define COVEY_SERVER_VOLUMES_DEVICES_H

#include "covey/internal/v1/agent.pb-c.h"
#include "server/core/base/settings.h"
#include "server/model/instances/instance_type.h"

/* The name of the volume that the device attaches, or NULL. Pure. */
const char *volume_of_device(const struct device_settings *device, struct arena *arena);

/* Refuses a device in `changed` whose block volume another device in `all` attaches too. */
int volumes_check_twins(struct sql *sql, int64_t project, uint64_t member, const struct device_set *changed,
                        const struct device_set *all, struct arena *arena, struct error *err);
/* Replaces LXD's source custom/NAME by NAME, if the pool has that volume and none that is named "custom". A source that
 * is the same in `stored` keeps its meaning. */
int volumes_resolve_sources(struct sql *sql, int64_t project, const struct device_set *stored,
                            struct device_set *devices, struct arena *arena, struct error *err);
/* Checks that every volume exists on the member (0 = on any member) and may be attached. */
int volumes_check_devices(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                          struct error *err);
/* Describes the volumes for the member's agent. Missing ones are left out, and the host refuses them at the start. */
int volumes_of_devices(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                       struct arena *arena, Covey__Internal__V1__DeviceVolume ***out, size_t *count, struct error *err);
/* The first volume that the member lacks; NULL: none. */
int volumes_lacking(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                    struct arena *arena, const char **name, struct error *err);

struct volume;
/* The volume to which the disk is bound, wherever it is. *out is NULL if that is gone or unfinished, or if the disk is
 * not bound. */
int volume_of_disk(struct sql *sql, const struct device_settings *device, struct arena *arena, struct volume **out,
                   struct error *err);
bool volumes_contain(const struct volume *volumes, size_t count, int64_t id);
/* Lists the custom volumes that the devices attach on the member, each once. */
int volumes_attached(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                     struct arena *arena, struct volume **out, size_t *count, struct error *err);
/* Whether no other instance attaches the volume. One that a failover has left on another member does not count, so that
 * the volume can return to it with `instance`. */
int volume_attached_only_by(struct sql *sql, const struct volume *volume, int64_t instance, struct arena *arena,
                            bool *only, struct error *err);
/* The option `dependent` makes the volume of one disk follow. These two are pure; `device` may be NULL. */
bool volume_is_dependent(const struct device_settings *device);
bool volumes_any_dependent(const struct device_set *devices);

/* Whether the disk has attached=false. */
bool volume_is_detached(const struct device_settings *device);

/* Appends the attached volumes in shared pools, each once, if only one member at a time can open them. A live move
 * copies them. FAILED_PRECONDITION if another instance attaches one of them too. */
int volumes_add_shared(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                       const struct device_set *devices, struct arena *arena, struct volume **list, size_t *count,
                       struct error *err);

/* Returns the devices that attach none of these volumes. The result borrows from `devices`. */
struct device_set volumes_other_devices(const struct device_set *devices, const struct volume *volumes, size_t count,
                                        struct arena *arena);
/* The first of these volumes whose name another volume in its pool has on the member; NULL: none. */
int volumes_taken(struct sql *sql, const struct volume *volumes, size_t count, uint64_t member, const char **name,
                  struct error *err);

struct volume_user;
/* volume_users() for the volume that the device attaches on the member. None if it attaches none. */
int volumes_device_users(struct sql *sql, int64_t project, uint64_t member, const struct device_settings *device,
                         struct arena *arena, struct volume_user **out, size_t *count, struct error *err);

struct volume_sharer {
    const char *volume; /* its name */
    int64_t instance;
};
/* Lists the other instances that attach one of those volumes. An instance may appear twice. */
int volumes_find_sharers(struct sql *sql, int64_t project, int64_t instance, const struct device_set *devices,
                         struct arena *arena, struct volume_sharer **out, size_t *count, struct error *err);

#endif
