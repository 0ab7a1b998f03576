/* A set: the backups that one operation creates. That is an instance with the custom volumes that it attaches, or one
 * instance or volume alone. Each part has a row in `backups`. All rows have one creation time, which no other set has,
 * so the keys in a target show which backups belong together. Without a named target, the set has only the instance's
 * own volumes, and the instance's file carries them. Everything that is loaded lives in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_SET_H
#define COVEY_SERVER_BACKUPS_SET_H

#include "bucket.h"

struct backup_part {
    struct backup row; /* in a target, a part with a size has been stored */
    struct backup_owner owner;
    struct stored_name name; /* complete once backup_set_prepare() has run */
    struct backup_plan plan;
    struct backup_facts facts; /* for a named target; see facts.h */
    bool in_use;               /* set by backup_part_write(): a running instance could write to it */
    bool must_be_idle;         /* for an instance: its volumes were read in place, so it must not have run since */
    bool is_read_with_others;  /* the request of another part may have written its file */
    bool is_of_instance;       /* it is a volume in the set of an instance */
    bool is_captured;          /* it is read from a temporary snapshot */
    bool is_elsewhere;         /* it is in a shared pool, and another member than the row's had it last */
    const char *disk_owner;    /* the ID of its own volume if that has a disk, or else NULL */
    /* Its last volume is the owner's own, or the temporary snapshot that stands for it. */
    Covey__Internal__V1__MakeBackupRequest request;
};

struct backup_set {
    struct backup_part *parts; /* in the order in which they are stored: the requested instance or volume is last */
    size_t count;
    struct volume *attached; /* all custom volumes of the instance, also those that are left out */
    size_t attached_count;
    struct volume *own; /* those of them that are its own */
    size_t own_count;
    /* Takes the temporary snapshots that show one instant; NULL if each part is read on its own. */
    Covey__Internal__V1__SnapshotVolumeRequest *capture;
};

/* ---- set.c: inside transactions ---- */

/* Whether the request for an instance's backup wants its volumes, and whether it names no target. Pure. */
bool backup_set_has_volumes(const ProtobufCMessage *asked);
bool backup_set_is_one_file(const ProtobufCMessage *asked);
/* Whether the member can take a snapshot in the pool without copying the volume. */
int backup_pool_has_snapshots(struct sql *sql, int64_t pool, uint64_t member, struct arena *arena, bool *has,
                              struct error *err);
/* Moves *created_ns to a millisecond that no running backup has. */
int backup_set_choose_time(struct sql *sql, int64_t *created_ns, struct error *err);
/* After the instance's row was inserted for `operation`: adds the rows of its volumes. Those are all that it attaches,
 * or for a scheduled backup, those that follow its schedule to this target. Without a target, they are its own. */
int backup_set_add_volumes(struct sql *sql, const struct instance *instance, const char *operation, const char *target,
                           struct arena *arena, struct error *err);
/* Whether the requested instance or volume is no longer on the member that was to read it. */
int backup_set_has_moved(struct sql *sql, const char *operation, bool *has_moved, struct error *err);
/* Assigns the parts to the members that have them now. A set that has moved begins again. */
int backup_set_follow(struct sql *sql, const char *operation, bool is_one_file, struct arena *arena, struct error *err);
/* The set is empty if the operation has no rows any more, or if its instance was deleted. `asked` is its request. */
int backup_set_load(struct sql *sql, const char *operation, const ProtobufCMessage *asked, struct arena *arena,
                    struct backup_set *out, struct error *err);
/* Whether backups.freeze=false lets the owner's backups be inconsistent. A volume needs it on all its instances. */
int backup_accepts_inconsistent(struct sql *sql, const struct backup_owner *owner, struct arena *arena, bool *accepts,
                                struct error *err);
/* Makes each part read its own volume, after the capture was skipped. Needs no transaction. */
void backup_set_skip_capture(struct backup_set *set);
/* Deletes the rows, and marks the temporary snapshots for copies_remove(operation). */
int backup_set_drop(struct sql *sql, const char *operation, struct error *err);

/* ---- send.c: on the leader; these block ---- */

/* For a named target: stores the cluster's configuration, which shows early if the target does not work. Then completes
 * the names of the parts, and adds the dependencies to their indexes. */
int backup_set_prepare(struct op *op, const struct bucket *bucket, struct backup_set *set, struct error *err);
/* Reads the part and stores it in the bucket. `key` is the object's name if the bucket is no named target. Sets
 * *missing if it fails because the member lacks a volume. */
int backup_part_store(struct op *op, const struct bucket *bucket, struct backup_part *part, const char *key,
                      bool *missing, struct error *err);
/* Applies retention to the owners of the scheduled parts that are stored. */
int backup_set_prune(struct op *op, const struct bucket *bucket, const struct backup_set *set, struct error *err);

/* ---- make.c ---- */

/* Has the member write the part's file, and sets *size and the row's contents, consistency and omissions. Blocks. */
int backup_part_write(struct op *op, struct backup_part *part, int64_t *size, struct error *err);
int backup_run_of_instance(struct op *op, struct error *err);
int backup_run_of_volume(struct op *op, struct error *err);

/* ---- dependencies.c: pure ---- */

/* Returns the records of the configuration that the backup with this index needs. The caller releases them. */
json_t *backup_dependencies(const json_t *configuration, const char *project, const json_t *index);

#endif
