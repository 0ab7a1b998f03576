/* The one rule for when a name may lead to another instance's data. See docs/design/references.md.
 *
 * An instance *holds* a volume if it writes to it and no other instance attaches it, whatever volumes.follow says. A
 * device that a request gives to an instance may name a held volume. Every other disk gets one only if the two
 * instances are related in one of the ways below. Functions with `sql` run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_NAMESAKES_H
#define COVEY_SERVER_SERVICES_VOLUMES_NAMESAKES_H

#include "server/core/base/settings.h"

struct disk_user { /* an instance, as it will be */
    int64_t id;    /* 0 if it is new */
    int64_t project;
    uint64_t member;         /* 0: any */
    const int64_t *profiles; /* NULL: those that it has now */
    size_t profile_count;
};

/* How an instance gets a disk whose volume the request does not identify. */
enum disk_origin {
    /* With a profile that the request names or changes. The holder must use that profile too, or no other volume may
     * have the name. */
    DISK_FROM_PROFILE,
    /* With a move, failover or copy to the place of a namesake. The two instances must have shared the disk's former
     * volume, or the holder must use the disk's profile too and keep its volumes per member. */
    DISK_FROM_ELSEWHERE,
    /* As a device of a new instance whose member placement chooses. No other volume may have the name. */
    DISK_WITHOUT_MEMBER,
    DISK_FROM_FILE, /* with an import or from another server: never */
    DISK_UNCOVERED, /* through the removal of the device that has hidden a profile's: never */
};

/* Looks up the name of the disk. *holder is the instance whose volume it must not get, or 0. */
int namesake_find_holder(struct sql *sql, const struct disk_user *user, const struct device_settings *disk,
                         enum disk_origin origin, struct arena *arena, int64_t *holder, struct error *err);
/* Refuses the disk if there is such an instance. The error has CAUSE_IN_USE, and a way out unless the disk is from a
 * file. */
int namesake_check(struct sql *sql, const struct disk_user *user, const struct device_settings *disk,
                   enum disk_origin origin, struct arena *arena, struct error *err);
/* "another instance (NAME)", without the name if it is not in the project. */
const char *namesake_describe_holder(struct sql *sql, int64_t holder, int64_t project, struct arena *arena);

/* For disks that a stored instance has just got: sentences about the volumes that another instance has held so far, or
 * NULL. */
int namesakes_find_sharing(struct sql *sql, const struct disk_user *user, const struct device_set *disks,
                           struct arena *arena, const char **out, struct error *err);
/* The same outside a transaction. Blocks. */
const char *namesakes_describe_sharing(const struct disk_user *user, const struct device_set *disks,
                                       struct arena *arena);

#endif
