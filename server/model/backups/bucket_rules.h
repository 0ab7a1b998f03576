/* The settings of a backup target, and the names of the backups in it (docs/reference/backup-format.md). Pure. */
#ifndef COVEY_SERVER_MODEL_BUCKET_RULES_H
#define COVEY_SERVER_MODEL_BUCKET_RULES_H

#include "proto/core/core.h"

#define BUCKET_MARKER "covey-backup-target" /* a file; without it, a target's directory counts as not mounted */
#define BUCKET_RESTIC_DIRECTORY "restic/"   /* below the target's path; has all of its repositories */
#define BUCKET_PROBE_PREFIX "covey-test-"   /* of the temporary objects and repositories that test a target */

/* How a target stores instances and volumes. The database and the configuration are single objects in both. */
enum backup_format { BACKUP_FORMAT_ARCHIVE, BACKUP_FORMAT_RESTIC };
const char *backup_format_name(enum backup_format format);

/* Each returns INVALID_ARGUMENT with the rule. */
int bucket_name_check(const char *value, struct error *err);
int bucket_path_check(const char *value, struct error *err);
int bucket_word_check(const char *value, struct error *err); /* an access key or a region */
int bucket_secret_check(const char *value, struct error *err);
int bucket_token_check(const char *value, struct error *err);
int bucket_encryption_keys_check(const char *value, struct error *err);
int bucket_encryption_check(const char *value, struct error *err); /* such keys, or "none" */
int bucket_directory_check(const char *value, struct error *err);
int bucket_bandwidth_check(const char *value, struct error *err);
/* The bytes per second of "10MiB", "10MB/s" or "100Mbit". 0 for "" and "0", and -1 for an invalid text. */
int64_t bucket_bandwidth(const char *value);

enum stored_kind { STORED_INSTANCE, STORED_VOLUME, STORED_DATABASE, STORED_CONFIGURATION, STORED_KINDS };
const char *stored_kind_name(enum stored_kind kind);

/* What a backup's key says: CLUSTER/KIND/[PROJECT/[POOL/]NAME/]TIME_EPOCH_ID.scheduled|manual[.enc|.restic] */
struct stored_name {
    const char *cluster;
    enum stored_kind kind;
    const char *project, *pool, *name; /* where the kind has them */
    int64_t created_ms;
    uint64_t epoch;
    int64_t id; /* the row of the instance or volume; a digest of the configuration; 0 for the database */
    bool scheduled, encrypted;
    bool restic; /* the object is the record of a restic snapshot, and always encrypted */
};

/* The part of the key before TIME. */
const char *stored_directory(const struct stored_name *name, struct arena *arena);
const char *stored_key(const struct stored_name *name, struct arena *arena);
/* Returns false unless stored_key() could have returned `key`. Texts that the kind lacks become "". */
bool stored_parse(const char *key, struct arena *arena, struct stored_name *out);
/* Whether retention after the backup `fresh` applies to `other`, which is in the same directory. It never applies to
 * manual backups, to those of an earlier object of that name, or to those of another copy of the database. */
bool stored_competes(const struct stored_name *fresh, const struct stored_name *other);

#endif
