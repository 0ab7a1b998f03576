/* Says what is backed up with an instance, where and when. The schedules, the sets, retention and the watch act on this
 * answer, and server/ha/protection reports it. Functions with `sql` run inside a transaction and depend on nothing but
 * the database. Everything lives in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_POLICY_H
#define COVEY_SERVER_BACKUPS_POLICY_H

#include "backups.h"

enum backup_obstacle {
    BACKUP_OBSTACLE_NONE,        /* scheduled backups reach the target */
    BACKUP_OBSTACLE_NO_SCHEDULE, /* or one that is never due */
    BACKUP_OBSTACLE_NO_TARGET,   /* they are files on the instance's member, with its own volumes */
    BACKUP_OBSTACLE_TARGET_GONE, /* they fail, because no target has that name */
    BACKUP_OBSTACLE_PROJECT,     /* they fail, because the project forbids backups */
};

struct volume_policy {
    struct volume *volume;
    struct backup_plan plan; /* its own, or the instance's with the keys that the volume overrides, or both merged */
    bool in_set;             /* it is a part of each scheduled backup of the instance */
};

struct backup_policy {
    struct backup_plan plan;
    enum backup_obstacle obstacle;
    struct volume_policy *volumes; /* all custom volumes that the instance attaches */
    size_t volume_count;
};

/* `instance` may have keys and devices that are not stored yet. A volume goes with the backups of every instance that
 * attaches it, unless its schedule is "@never" or it has another target. */
int backup_policy_load(struct sql *sql, const struct instance *instance, struct arena *arena, struct backup_policy *out,
                       struct error *err);

/* The same without the volumes. */
int backup_policy_load_own(struct sql *sql, const struct instance *instance, struct arena *arena,
                           struct backup_policy *out, struct error *err);

/* A volume with all the ways in which it is backed up: its own schedule, and one for each instance that it follows. */
struct scheduled_volume {
    struct volume *volume;
    struct volume_policy *ways;
    size_t way_count;
};
int backup_volume_ways(struct sql *sql, struct volume *volume, struct arena *arena, struct scheduled_volume *out,
                       struct error *err);
/* Lists the volumes that have a way. */
int backup_scheduled_volumes(struct sql *sql, struct arena *arena, struct scheduled_volume **out, size_t *count,
                             struct error *err);

/* ---- pure ---- */

/* Whether the schedule is set and is ever due. */
bool backup_schedule_is_active(const char *schedule);
/* Whether `schedule` has a longer pause than any of `other`. */
bool backup_schedule_is_rarer(const char *schedule, const char *other);

#endif
