/* Adding, changing, testing and removing backup targets. */
#ifndef COVEY_SERVER_BACKUPS_TARGET_H
#define COVEY_SERVER_BACKUPS_TARGET_H

#include "bucket.h"
#include "covey/internal/v1/backup_target.rpc.h"
#include "covey/v1/backup_target_settings.rpc.h"

#define TARGET_HIDDEN "(hidden)" /* stands for a secret */

/* ---- target.c ---- */
void backup_targets_bind(void);
/* The server's key for a field of a target. */
const char *target_key(const char *name, const char *field, struct arena *arena);
/* The keys of a target that exists, or NOT_FOUND. Never blocks. */
int target_find(const char *name, struct arena *arena, struct settings *out, struct error *err);
const char *target_etag(const struct settings *keys, struct arena *arena);
struct target_update {
    const char *name;
    struct settings before, after;
    const char *forgotten_keys; /* the retired encryption keys if they are to be deleted; otherwise NULL */
    bool abandons_users;        /* the target may be removed although it is in use */
};
/* On the leader: replaces the keys, or returns ABORTED if they are no longer `before`. Blocks. */
int target_store(struct rpc_call *call, const struct target_update *update, struct error *err);

/* ---- target_change.c ---- */
Api_BackupTargetSettings_CreateBackupTarget create_backup_target;
Api_BackupTargetSettings_UpdateBackupTarget update_backup_target;
Api_BackupTargetSettings_TestBackupTarget test_backup_target;

/* ---- target_probe.c: these block ---- */
Internal_BackupTargetAgent_Probe probe_backup_target;

struct member_probe {
    uint64_t id;
    const char *name;
    const Covey__Internal__V1__BackupTargetProbe *result;
    bool is_silent; /* its problem says nothing about the target, */
    bool offline;   /* and it is known to be down */
};
struct target_probe {
    struct member_probe *members;
    size_t count;
    const char *region; /* that the S3 server has accepted, or NULL */
};
/* On the leader: tests from every member. `bucket` was built from `keys`. With `tries_restic`, each member also makes a
 * backup into a temporary repository. */
struct target_probe target_probe_members(const struct bucket *bucket, const struct settings *keys, bool tries_restic,
                                         struct arena *arena);
/* The same with one list on each of these members, which writes nothing. */
struct target_probe target_probe_reading(const struct bucket *bucket, const struct settings *keys,
                                         const uint64_t *members, size_t count, struct arena *arena);

enum key_fit {
    KEY_FITS,       /* or nothing contradicts it */
    KEY_IS_MISSING, /* the backups are encrypted */
    KEY_IS_WRONG,
    KEY_IS_UNUSED, /* the backups are not encrypted */
};
int target_check_key(const struct bucket *bucket, const struct stored *backup, struct arena *arena, enum key_fit *out,
                     struct error *err);
/* Whether the object was read, and none of the target's keys opens it. */
bool target_has_other_key(const struct bucket *bucket, const struct stored *object, struct arena *arena);
/* Sets *out to a backup that only one of `keys` opens, and none of the bucket's own, or to NULL. */
int target_find_unopened(const struct bucket *bucket, const char *keys, struct arena *arena, const char **out,
                         struct error *err);
struct target_content {
    bool is_empty;
    int64_t backups; /* other than configurations */
    enum backup_format format;
    enum key_fit key;
};
/* Finds out what the target holds. A key fits if it opens the newest backup of any cluster. */
int target_inspect(const struct bucket *bucket, struct arena *arena, struct target_content *out, struct error *err);

#endif
