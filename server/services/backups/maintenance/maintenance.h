/* The verification and pruning of targets (docs/design/backups.md). Unless a comment says otherwise, the functions
 * block on the target, and their results live in the given arena.
 *
 *   maintenance_survey.c   divides a target into groups; their schedules and reports
 *   verdicts.c             the state that the target stores for each group
 *   maintenance.c          the two operations, on the leader
 *   verify.c               the verification of a group
 *   verify_object.c        that of one archive, configuration, database backup or record
 *   restic_prune.c         the pruning of a repository
 *   restic_retire.c        the end of a repository without backups
 *   maintenance_watch.c    the leader's job that starts scheduled tasks and reports conditions */
#ifndef COVEY_SERVER_BACKUPS_MAINTENANCE_H
#define COVEY_SERVER_BACKUPS_MAINTENANCE_H

#include "server/services/backups/restic.h"
#include "verdicts.h"

enum maintenance_task { TASK_VERIFY, TASK_PRUNE, MAINTENANCE_TASKS };

enum state_source {
    STATE_READ,
    STATE_ABSENT,
    STATE_DAMAGED, /* this and the next one count as absent */
    STATE_OTHER_KEY,
    STATE_UNREADABLE, /* it may have any verdicts */
};

/* What the target stores about the maintenance of a group. No text is NULL. */
struct group_state {
    enum state_source source;
    const char *obstacle;               /* for STATE_UNREADABLE */
    int64_t done_ms[MAINTENANCE_TASKS]; /* when each was last completed, or 0 */
    int64_t verifications;              /* their number, which selects the part of the data to read */
    int64_t failed_parts;               /* after a failed check: the number of parts of which it has tried one; or 0 */
    struct verdict *verdicts;           /* one for each backup */
    const char *unrepaired;             /* why the extent of proven damage is unknown, or "" */
    bool is_unconfirmed;                /* version 0.3 has reported the damage, which it also did after a read error */
};

/* The backups that are verified together: those in one restic repository, or all other ones of a cluster. */
struct backup_group {
    const char *cluster;
    const char *path, *project; /* of the repository; otherwise "" */
    bool is_own;
    bool needs_other_key;   /* it is another cluster's, awaits a prune, and no key of this cluster opens it */
    size_t snapshot_count;  /* of a repository with backups, from survey_read() */
    struct stored *backups; /* ordered by key */
    size_t backup_count;
    const char **deleted; /* the keys of the backups that await a prune */
    size_t deleted_count;
    int64_t oldest_ms; /* of both */
    struct group_state state;
};

static inline bool group_is_repository(const struct backup_group *group)
{
    return *group->path != '\0';
}

struct target_survey {
    struct backup_group *groups;
    size_t count;
};

/* ---- maintenance_survey.c ---- */
int survey_read(const struct bucket *bucket, struct arena *arena, struct target_survey *out, struct error *err);
/* The rest of this part never blocks. This one returns the group of a backup, and adds it if necessary. */
struct backup_group *survey_group_of(struct target_survey *survey, const struct stored *backup, struct arena *arena);
/* Returns NULL if the repository has neither backups nor deleted ones. */
struct backup_group *survey_find_repository(const struct target_survey *survey, const char *path);
const struct stored *group_find_backup(const struct backup_group *group, const char *key);
/* Whether the schedule concerns the group. If so, its times after *since_ms are still to be made up for. */
bool group_is_scheduled(const struct backup_group *group, enum maintenance_task task, int64_t *since_ms);
/* Whether the target's schedule for the task has a time after `since_ms`, up to `until_ms`. */
bool maintenance_is_due(const struct bucket *bucket, enum maintenance_task task, int64_t since_ms, int64_t until_ms);

/* Each text completes "The target has", and is NULL if there is nothing to report. */
struct survey_report {
    const char *damage;
    bool is_certain; /* the damaged backups are known, so that deleting them is safe advice */
    const char *unchecked;
    const char *obstacle; /* a sentence: why a group's state is unreadable */
};
struct survey_report survey_describe(const struct target_survey *survey, struct arena *arena);

/* ---- verdicts.c ---- */
/* Sets `state` for the group's backups. Those of a missing repository are damaged, whatever the stored state says.
 * Fails only as STATE_UNREADABLE, which it sets too. */
int group_load_state(const struct bucket *bucket, struct backup_group *group, struct arena *arena, struct error *err);
int group_store_state(const struct bucket *bucket, const struct backup_group *group, struct error *err);
int group_delete_state(const struct bucket *bucket, const struct backup_group *group, struct arena *arena,
                       struct error *err);
/* Gives all backups the verdict for a repository that is gone. Never blocks. */
void group_set_lost(struct backup_group *group);

/* ---- maintenance.c ---- */
struct maintenance {
    struct op *op;
    struct arena *arena;
    enum maintenance_task task;
    bool scheduled;
    int64_t percent;
    struct bucket bucket;
    struct target_survey survey;
    struct backup_group *current;
    const char **faulty; /* the projects in whose repositories the storage has damaged or lost files */
    size_t faulty_count;
    bool waits; /* as the progress shows */
};
/* Whether the error ends the operation, and says nothing about the target. Never blocks. */
bool maintenance_is_interrupted(const struct error *err);
/* Runs a command of the helper on the current repository. Takes `arguments`; the caller releases *out. */
int maintenance_run_restic(struct maintenance *in, const char *command, json_t *arguments, json_t **out,
                           struct error *err);
/* Returns an object that maps each tag, and so each backup's key, to the list of its snapshots in such an answer. A key
 * has several if its backup was repeated. The caller releases it. Never blocks. */
json_t *restic_snapshots_by_key(const json_t *answer);
/* Returns the one of these snapshots that the record names, or NULL. Never blocks. */
const json_t *restic_recorded_snapshot(const struct restic_upload *record, const json_t *snapshots);

/* ---- verify.c ---- */
/* Sets the verdicts of the current group, and stores them. An object that cannot be read is no error here, but
 * a repository is. */
int verify_group(struct maintenance *in, struct error *err);
/* Fails if a cluster has backups, but no configuration. Never blocks. */
int verify_configurations(const struct maintenance *in, struct error *err);
/* Fails if the backup of an instance has lost that of a volume. */
int verify_sets(const struct maintenance *in, struct error *err);

/* ---- verify_object.c ---- */
struct object_check {
    struct verdict verdict;
    bool needs_other_key;
    bool is_outage;              /* other objects cannot be read now either */
    struct restic_upload record; /* of a restic backup with a good record; call restic_upload_close() */
};
/* Reads all of a backup's object. Fails only if the operation is interrupted. */
int verify_object(struct op *op, const struct bucket *bucket, const struct stored *backup, struct object_check *out,
                  struct error *err);
/* The `id` in the name of a configuration with this text. Never blocks. */
int64_t configuration_digest(const struct bucket *bucket, const char *text);

/* ---- restic_prune.c ---- */
int restic_prune_repository(struct maintenance *in, struct error *err);

/* ---- restic_retire.c: for a current repository that has no backups ---- */
/* Before a prune: forgets the repository if it no longer exists. */
int restic_retire_if_gone(const struct maintenance *in, bool *retired, struct error *err);
/* After a prune: removes the repository of a deleted project if it has no snapshots. */
int restic_retire_if_empty(const struct maintenance *in, bool *retired, struct error *err);
/* After restic has refused to open the repository: removes it if all its snapshots are those of deleted backups.
 * Otherwise it is forgotten with a warning, unless its project still needs it; the result is then `refusal`. */
int restic_retire_unopened(const struct maintenance *in, const struct error *refusal, struct error *err);

/* ---- maintenance_watch.c: on the leader ---- */
/* Has the named target surveyed again. Never blocks. */
void maintenance_watch_change(const char *name);
/* Waits until no other task runs on the named target. After success, call maintenance_watch_end(). */
int maintenance_watch_begin(struct op *op, const char *name, struct error *err);
/* `failure` counts unless `status` is STATUS_OK. That of a verification or a scheduled prune lasts until a success. */
void maintenance_watch_end(const char *name, enum maintenance_task task, bool scheduled, int status,
                           const struct error *failure);

#endif
