/* The one check that every new or changed instance passes, whichever request causes it: create, copy, import,
 * migration, update, move, refresh, snapshot restore, rebuild, evacuation, cluster restore, rebalancing, and changes of
 * profiles and projects. The order is: sizes and counts, validity, the project's restrictions, protected volatile.*
 * keys, quotas.
 *
 * Only what changes is checked, so that values stored by earlier versions never block other changes. Admission writes
 * nothing. Callers run it on the leader, in a read transaction before they ask a host to do anything, and again in the
 * transaction that stores the change. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_ADMISSION_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_ADMISSION_H

#include "change_plan.h"
#include "server/core/base/restrictions.h"

/* The first step, on the maps of a request, before they are read and before any transaction. */
int admission_check_size(size_t key_count, void *device_entries, size_t device_count, size_t profile_count,
                         struct error *err);

struct volume;
struct admission {
    const char *change;         /* for errors: "instance update" … */
    const struct instance *now; /* NULL: the instance is new */
    /* Project, name, member (0: not chosen yet), own settings and profiles as they will be. Admission sets `expanded`,
     * and gives `own` the volatile keys that the request may not change. */
    struct instance *next;
    bool admin;
    bool tenant; /* the caller is no administrator; the server's own changes are neither */
    bool strict; /* call_is_strict(): new limits that would have no effect are refused */
    /* The volatile keys come from a source or a snapshot: protected ones are dropped instead of refused. */
    bool drops_volatile;
    /* A copy may have the fixed addresses of its original; it is refused when it starts. */
    bool is_copy;
    bool keeps_ports;               /* a failover or a return: the proxies of other projects do not prevent it */
    bool root_may_move;             /* to another pool */
    size_t snapshots;               /* how many arrive with the change */
    const struct volume *followers; /* custom volumes that come along to the new member */
    size_t follower_count;
    bool from_backup;
    /* Expanded values that were stored before: in a backup, a snapshot, or the source of a copy; NULL: none. For an
     * administrator, rules that released versions did not have do not apply to them, and a warning is raised instead.
     * May point to next->expanded. */
    const struct spec *inherited;
};
int admission_check(struct sql *sql, const struct admission *admission, struct arena *arena, struct error *err);
/* For an instance that keeps its settings and receives snapshots. */
int admission_check_snapshots(struct sql *sql, const struct instance *instance, size_t count, struct arena *arena,
                              struct error *err);

struct profile_admission {
    const char *project, *name;
    const struct spec *now, *next;
    const struct change_plan *users; /* NULL for a new profile; may be empty unless admission_reads_users() */
    const struct caller *caller;     /* errors name only the users that it sees */
    bool strict;                     /* as in struct admission */
};
/* Whether the change of a profile can make one of its users invalid. */
bool admission_reads_users(const struct spec *now, const struct spec *next);
/* A profile, and every instance that uses it. */
int admission_check_profile(struct sql *sql, const struct profile_admission *profile, struct arena *arena,
                            struct error *err);
/* Refuses a new limit on a project's disks if one of its containers or volumes has a size without effect. */
int admission_check_disk_limits(struct sql *sql, const char *project, const struct settings *before,
                                const struct settings *after, struct arena *arena, struct error *err);
/* The instances and profiles of a project whose configuration changes from `before` to `after`. */
int admission_check_project(struct sql *sql, const char *project, const struct settings *before,
                            const struct settings *after, struct arena *arena, struct error *err);

#endif
