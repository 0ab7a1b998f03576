/* A recovery restores an instance with its volumes, or one volume, from a backup target. On the leader.
 *
 *   recover_find.c      asks the catalog for the requested backup, and refuses damaged ones
 *   recover_choose.c    reads its index, and chooses the backups of its volumes
 *   recover_elsewhere.c looks for later backups in the other targets
 *   recover_missing.c   creates a missing project, networks and ACLs again, before the operation
 *   recover_lost.c      gives up the objects to replace if their member is offline
 *   recover_identity.c  passes their IDs and addresses on to the restored objects
 *   recover_volumes.c   finds the present volumes that stand for those in the backup, and maps them
 *   recover_plan.c      decides the member, and what happens to each object
 *   recover_settings.c  adapts the instance's settings to the cluster as it is now
 *   recover_store.c     the one transaction that creates or replaces all objects
 *   recover_run.c       the operation, which fills new volumes and then commits that transaction
 *
 * A plan runs that same transaction and rolls it back, so it meets the real checks. Until the commit, only
 * volume_copies names the new volumes, and a failure at any moment leaves the old objects as they were.
 * All memory belongs to the recovery's arena. */
#ifndef COVEY_SERVER_BACKUPS_RECOVER_H
#define COVEY_SERVER_BACKUPS_RECOVER_H

#include "covey/v1/backup_recovery.rpc.h"
#include "server/services/backups/bucket.h"
#include "server/services/backups/lost_objects.h"
#include "server/services/backups/restore.h"
#include "server/services/instances/create/create.h"
#include "server/services/snapshots/rows.h"
#include "server/services/volumes/bindings.h"

enum recovery_action {
    RECOVERY_OMIT, /* the instance loses the devices that attach the volume */
    RECOVERY_KEEP, /* the instance attaches the existing volume */
    RECOVERY_CREATE,
    RECOVERY_REPLACE,
};

/* The space that restored snapshots take beside their volume. The plan adds one of these to `data_bytes`. */
struct snapshot_space {
    int64_t own_bytes;   /* in a pool that clones */
    int64_t whole_bytes; /* in any other */
};

struct recovery_volume {
    const char *former_pool, *former_name; /* as in the backup */
    struct stored_name wanted;             /* what the catalog was asked for; `name` is NULL if it was not */
    int64_t own_id;                        /* its row, if the backup is from this database; otherwise 0 */
    const struct stored *backup;           /* NULL if there is none */
    int64_t data_bytes;                    /* 0 if unknown */
    bool counts_holes;                     /* that size may be far too large */
    struct snapshot_space snapshot_space;
    bool of_set;                 /* it was backed up together with the instance */
    int64_t origin_ns;           /* see stored_origin_ns() */
    const char *directory;       /* the existing directory that it showed, or NULL */
    const char *driver;          /* see backup_needed_driver() */
    struct volume_import import; /* the plan sets `place`, and leaves out the snapshots that are not restored */

    /* The plan. */
    enum recovery_action action;
    struct volume *present; /* the existing one that stands for it, or NULL */
    int64_t lost_id;        /* of the volume that is given up to free the place, or 0 */
    bool had_contents;      /* that volume is in backup_contents */
    struct volume next;     /* with a new ID on disk */
    Covey__Internal__V1__VolumeSpec *spec;
    struct transfer transfer;
};

struct carried_profile { /* as it was at the time of the backup; only the names matter */
    const char *name;
    struct settings keys, devices;
};

struct recovery_instance {
    const struct stored *backup;
    int64_t data_bytes; /* 0 if unknown */
    bool counts_holes;  /* that size may be far too large */
    struct snapshot_space snapshot_space;
    struct backup_instance old; /* the plan leaves out the snapshots that are not restored */
    struct spec own, expanded;  /* in the backup; `old` gets the adapted settings */
    struct carried_profile *profiles;
    size_t profile_count;

    /* The plan. */
    struct instance *present;       /* the one to replace, or NULL */
    struct former_identity *former; /* of the one that is given up, or NULL */
    const char *volume, **snapshot_volumes;
    struct creation creation;
    struct instance *next;
    Covey__Internal__V1__InstanceSpec *spec;
    struct transfer transfer;
};

struct empty_snapshot { /* its member has no data for it */
    const struct snapshot_table *table;
    struct snapshot_row row;
};

struct recovery {
    struct arena *arena;
    const Covey__V1__RecoverBackupRequest *request;
    struct op *op; /* NULL before the operation */
    /* These three are for those who only ask what a restore would give. */
    bool takes_whole;               /* pass over a last backup that is damaged or incomplete */
    bool of_database;               /* instead of the request's source; only for recovery__find() */
    enum catalog_match least_match; /* the weakest one that counts */

    struct bucket bucket;
    struct backup_catalog catalog; /* the caller may set it, with `has_all` */
    bool has_all;                  /* the catalog has every backup that can matter */
    int64_t before_ms;
    struct stored_name wanted;  /* the cluster and the epoch are this cluster's; `id` is 0 if no object has the name */
    bool rehearses;             /* a rehearsal has asked for the last backup */
    struct catalog_query query; /* for a request by name; otherwise wanted.name is NULL */
    enum catalog_match match;   /* of its result */
    struct catalog_notes reservations;
    const char *project, *name;     /* of the result */
    const char *source_name;        /* of the original */
    const char *former_member;      /* its name in the backup */
    bool is_copy;                   /* the original may exist beside the result */
    const struct stored *backup;    /* the requested one */
    struct recovery_instance *root; /* NULL if the result is one volume */
    struct recovery_volume *volumes;
    size_t volume_count;
    const char *dependencies; /* the JSON of dependencies.c; "" in a backup of version 0.2 */

    /* The plan. */
    uint64_t member;
    const char *member_name;
    struct online_members online;
    struct lost_objects lost;
    struct replicated_object
        *doubted; /* their members may have lost data, so that only replicas have the last writes */
    size_t doubted_count;
    struct empty_snapshot *empty_snapshots;
    size_t empty_count;
    Covey__V1__RecoveryNote **notes;
    size_t note_count;
    size_t decided_notes; /* these stay when recovery__store() runs again */
};

static inline bool recovery__restores(const struct recovery_volume *volume)
{
    return volume->action == RECOVERY_CREATE || volume->action == RECOVERY_REPLACE;
}

/* Whether the result may use volumes that exist. */
static inline bool recovery__may_attach(const struct recovery *recovery)
{
    return !recovery->is_copy || recovery->request->keep_volumes;
}

/* ---- recover_find.c: these block on the target ---- */
/* Sets `backup` and the fields from `bucket` to `reservations`, from `arena` and `request`. */
int recovery__find(struct recovery *recovery, struct error *err);
/* Makes `catalog` that of the whole target, and `backup` its entry there. */
int recovery__list_all(struct recovery *recovery, struct error *err);
/* Sets wanted.id to that of the instance or volume which has the name now. */
int recovery__identify(struct recovery *recovery, struct error *err);
/* Whether the project uses the volumes of the default project. */
int recovery__shares_volumes(const char *project, bool *shares, struct error *err);
/* Fails if the last verification has found that the backup is damaged. Never blocks. */
int recovery__check_damage(const struct recovery *recovery, const struct stored *backup, struct error *err);

/* ---- recover_choose.c ---- */
/* Sets everything above "The plan" from `arena` and `request`. Blocks on the target. */
int recovery__choose(struct recovery *recovery, struct error *err);

/* ---- recover_elsewhere.c: these block on the other targets ---- */
struct target_note {
    const char *target, *text;
};
struct other_target;
/* Reads the catalogs of the other targets, with the cluster's IDs as in the named one. */
size_t recovery__read_others(const struct recovery *recovery, struct other_target **out);
/* After a choice: returns a note for each target that has a better backup, or cannot be read. */
size_t recovery__compare_targets(const struct recovery *recovery, struct target_note **out);
/* After a choice has failed: adds hints about the targets that have a backup. Returns the error's code. */
int recovery__hint_targets(const struct recovery *recovery, struct error *err);

/* ---- recover_missing.c ---- */
/* recovery__plan() for a new request. If the project or a network is missing, it first creates those from the backup's
 * configuration, and then chooses and plans again. A dry run does that on a copy of the database. *created has only
 * the notes about this, which the recovery has too. Blocks. */
int recovery__plan_request(struct rpc_call *call, struct recovery *recovery, Covey__V1__RecoveryPlan *created,
                           struct error *err);

/* ---- recover_lost.c ---- */
/* Whether the member is not among `online`, and the operation does not wait for it. */
bool recovery__is_lost(const struct recovery *recovery, uint64_t member);
/* Whether the recovery does without the data on the member. */
bool recovery__is_given_up(const struct recovery *recovery, uint64_t member);
/* Returns the entry of `lost.volumes` with this ID, or NULL. */
const struct volume *recovery__lost_volume(const struct recovery *recovery, int64_t id);
/* Inside a transaction: sets `lost`. */
int recovery__find_lost(struct sql *sql, struct recovery *recovery, struct error *err);
/* The steps of lost_objects.h, if anything is lost. Each write gives up before it decides or stores. */
int recovery__give_up(struct sql *sql, struct recovery *recovery, struct error *err);
int recovery__fence(struct recovery *recovery, struct job **job, struct error *err);
/* Sets `doubted` for a restore in place. Blocks on the members of the objects that it may replace. */
int recovery__probe_present(struct recovery *recovery, struct error *err);
/* Inside a write, before the instance or its volumes change: those replicas of a doubted object that have
 * more than the backup become `-lost` copies. */
int recovery__keep_replicas(struct sql *sql, struct recovery *recovery, struct error *err);
/* After the decisions: a restore that was meant for a lost host must not replace what has returned or failed over. */
int recovery__check_not_back(const struct recovery *recovery, struct error *err);

/* ---- recover_snapshots.c ---- */
/* Sets `empty_snapshots` for a restore in place. Blocks on the members. */
int recovery__find_empty_snapshots(struct recovery *recovery, struct error *err);
/* Inside a transaction: whether the instance or volume has a snapshot of this name, which is not one of those. */
int recovery__has_snapshot(struct sql *sql, const struct recovery *recovery, const struct snapshot_table *table,
                           int64_t object, const char *name, bool *has, struct error *err);
/* Inside a write: deletes the rows of those that belong to the object, and adds a note with its `name`. */
int recovery__drop_empty_snapshots(struct sql *sql, struct recovery *recovery, const struct snapshot_table *table,
                                   int64_t object, const char *name, struct error *err);

/* ---- recover_identity.c: inside a write ---- */
/* Before the lost objects are given up: reads what their successors keep. */
int recovery__save_identity(struct sql *sql, struct recovery *recovery, struct error *err);
/* volume_insert() for part->next, and creation_prepare() for the admitted instance, with anything that was saved. */
int recovery__insert_volume(struct sql *sql, struct recovery_volume *part, struct error *err);
int recovery__insert_instance(struct sql *sql, const struct recovery *recovery, const char *operation,
                              struct error *err);
/* Gives a new volume back to the instances whose disks have lost it. */
int recovery__bind_former_users(struct sql *sql, const struct recovery *recovery, const struct recovery_volume *part,
                                struct error *err);

/* ---- recover_volumes.c ---- */
/* Inside a transaction: sets *out to the volume that stands for one of the instance's in the backup, or to NULL. While
 * the recovery has no member, it searches all, and `preferred` decides between equals. */
int recovery__find_present_volume(struct sql *sql, const struct recovery *recovery, const struct recovery_volume *part,
                                  uint64_t preferred, struct volume **out, struct error *err);
/* The volume that the instance gets, unless the part is left out. A new one has its ID once it is stored. */
struct volume_ref recovery__result_of(const struct recovery_volume *part);
/* From the volumes in the backup to those. */
struct volume_map recovery__map(const struct recovery *recovery);

/* ---- recover_plan.c ---- */
/* Lists the volumes of this name on the member (0: on any). A missing pool has none. */
int recovery__find_volumes(struct sql *sql, const struct recovery *recovery, struct volume_filter filter,
                           struct volume **out, size_t *count, struct error *err);
/* `origin_ns` is the creation time that the backup records. Without one, the row ID must do. */
bool recovery__is_backup_of(const struct stored *backup, int64_t origin_ns, int64_t id, int64_t created_ns);
/* Decides the rest, and tries recovery__store(). Changes nothing, except the copy of an active rehearsal. Blocks. */
int recovery__plan(struct recovery *recovery, struct error *err);
/* For a request that has its plan: refuses it if the data does not fit (copy_space.h). */
int recovery__check_space(const struct recovery *recovery, struct error *err);
/* Whether the plan overwrites an instance or a volume on a member that is online. */
bool recovery__replaces_data(const struct recovery *recovery);
/* Refuses a plan that replaces present data with an incomplete result, unless the request accepts that. */
int recovery__check_complete(const struct recovery *recovery, struct error *err);
/* Tries recovery__store() again with the same decisions, after the size of a disk has become known. */
int recovery__try_again(struct recovery *recovery, struct error *err);
/* Adds a note, whose other fields the caller may set. */
Covey__V1__RecoveryNote *recovery__note(struct recovery *recovery, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
/* Adds the notes of another plan, which must outlive the recovery. */
void recovery__add_notes(struct recovery *recovery, const Covey__V1__RecoveryPlan *plan);
Covey__V1__RecoveryPlan *recovery__show(const struct recovery *recovery);

/* ---- recover_settings.c: inside a transaction ---- */
/* Sets root->old.own and root->old.profiles. */
int recovery__adapt_settings(struct sql *sql, struct recovery *recovery, struct error *err);
/* Returns a snapshot of the backup whose devices name the volumes that the instance gets. */
Covey__V1__InstanceSnapshot *recovery__adapt_snapshot(const struct recovery *recovery,
                                                      const Covey__V1__InstanceSnapshot *was);

/* ---- recover_store.c: inside a write ---- */
/* Admits a new instance, and chooses its member unless the recovery has one. Writes nothing. */
int recovery__admit_instance(struct sql *sql, struct recovery *recovery, struct error *err);
/* Admits and stores all objects, and sets their `spec`. The former volumes are marked for removal. */
int recovery__store(struct sql *sql, struct recovery *recovery, struct error *err);
/* Sets *out to the URL of an instance that attaches the volume and is not the one to replace, or to NULL. */
int recovery__other_user(struct sql *sql, const struct recovery *recovery, const struct volume *volume,
                         const char **out, struct error *err);

/* ---- recover_run.c ---- */
#define RECOVERY_CREATED_KEY "created" /* in the operation's metadata: the notes that only the request can find */
extern const struct op_kind recovery__kind;

/* ---- recover.c ---- */
void backup_recovery_bind(void);

#endif
