/* The one rule for which custom volumes are part of an instance. Its snapshots, copies, exports and backups have its
 * own volumes, and its moves and replicas have those that follow it.
 *
 * Functions with `sql` run inside a transaction. `project` and `instance` are the rows of the instance, `member` is
 * where it is now, and `expanded` has its configuration and devices with those of its profiles. Lists have each volume
 * once, in the order of the devices. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_OWN_H
#define COVEY_SERVER_SERVICES_VOLUMES_OWN_H

#include "server/core/base/settings.h"
#include "storage/db.h"

struct volume;

#define VOLUMES_FOLLOW "volumes.follow"

/* How an instance relates to a volume that it attaches. The first of these that applies counts. */
enum volume_relation {
    VOLUME_SHARED,             /* another instance attaches it too, and can reach it */
    VOLUME_EXISTING_DIRECTORY, /* of an NFS server; see nfs.h */
    VOLUME_PER_MEMBER,         /* it is in a local pool, volumes.follow is false, and no disk of it is `dependent` */
    VOLUME_READ_ONLY,          /* it is an ISO volume, or all its disks are read-only and none is `dependent` */
    VOLUME_OWN,
};
int volume_relation_find(struct sql *sql, const struct volume *volume, int64_t instance, const struct spec *expanded,
                         struct arena *arena, enum volume_relation *out, struct error *err);
/* Why such a volume is not the instance's own, as a phrase that can follow "because". NULL for VOLUME_OWN. */
const char *volume_relation_reason(enum volume_relation relation);

/* Lists the instance's own volumes, in local and in shared pools. */
int volumes_own(struct sql *sql, int64_t project, int64_t instance, uint64_t member, const struct spec *expanded,
                struct arena *arena, struct volume **out, size_t *count, struct error *err);

struct other_volume {
    const struct volume *volume;
    enum volume_relation relation;
};
/* Lists the other volumes that the instance attaches. */
int volumes_not_own(struct sql *sql, int64_t project, int64_t instance, uint64_t member, const struct spec *expanded,
                    struct arena *arena, struct other_volume **out, size_t *count, struct error *err);
/* For messages: `"a" (it is read-only), "b" (another instance attaches it too)`. NULL if there are none. */
const char *volumes_describe_others(const struct other_volume *others, size_t count, struct arena *arena);

/* Whether a volume in a local pool moves and is replicated with the instance. A read-only volume does so too, because
 * the instance cannot start without it. */
bool volume_relation_follows(enum volume_relation relation);
/* Lists those volumes. */
int volumes_that_follow(struct sql *sql, int64_t project, int64_t instance, uint64_t member,
                        const struct spec *expanded, struct arena *arena, struct volume **out, size_t *count,
                        struct error *err);
/* Lists the volumes that go along in a move to the project `destination`, which may be the same: those that follow,
 * and if that project has other volumes, their like in shared pools. `expanded` may have the settings after the move;
 * a disk that the move attaches means a volume of the destination. */
int volumes_that_move(struct sql *sql, int64_t project, int64_t instance, uint64_t member, const struct spec *expanded,
                      int64_t destination, struct arena *arena, struct volume **out, size_t *count, struct error *err);
struct volume_holder {
    int64_t id;         /* 0: none */
    bool is_per_member; /* the volume would be its own, but for volumes.follow=false */
};
/* Finds the instance that writes to the volume and is its only user, apart from `ignored`. See namesakes.h. */
int volume_holder_find(struct sql *sql, const struct volume *volume, int64_t ignored, struct arena *arena,
                       struct volume_holder *out, struct error *err);
/* The project whose volumes the instances of this one attach. */
int64_t volumes_project(struct sql *sql, int64_t project);
/* FAILED_PRECONDITION, because the member has another volume with the name of one that follows the instance. */
int volumes_refuse_namesake(const char *member, const char *name, struct error *err);
/* Whether a disk attaches a custom volume. Without one, all these lists are empty. Pure. */
bool volumes_any_attached(const struct device_set *devices, struct arena *arena);

#endif
