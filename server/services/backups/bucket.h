/* The storage of a backup target: an S3 bucket, or a directory that is used like one. covey-download makes the
 * requests, so the functions that reach a bucket block and must not run inside a transaction. Results live in the given
 * arena. A `key` is an object's name below the bucket's path. */
#ifndef COVEY_SERVER_BACKUPS_BUCKET_H
#define COVEY_SERVER_BACKUPS_BUCKET_H

#include "backups.h"
#include "server/agent/transfer/backup_files.h"
#include "server/core/operations/operations.h"
#include "server/model/backups/backup_catalog.h"

enum { BUCKET_SALT_BYTES = 32 }; /* of an encrypted object */

struct bucket {        /* no text is NULL */
    const char *label; /* for errors */
    const char *name;  /* of the target; "" for a bucket that a request describes */
    enum backup_format format;
    const char *url;       /* with the bucket's name; "" for a directory */
    bool virtual_host;     /* requests put that name in front of the server's */
    const char *directory; /* without a final slash; "" for S3 */
    const char *path;      /* "", or with a final slash */
    const char *region, *access_key, *secret_key, *authorities;
    const char *encryption_keys; /* the first one encrypts; "" if new objects are not encrypted */
    const char *decryption_keys; /* the same with the retired keys, also if nothing is encrypted any more */
    const char *session_token;
    const char *verify_schedule, *prune_schedule;
    int64_t verify_percent;
    int64_t bytes_per_second; /* 0 means no limit */
    int64_t grace_minutes;
    bool expires_superseded;
    bool unmarked;      /* the directory is being added, and need not have BUCKET_MARKER yet */
    bool is_unobserved; /* its requests are checks themselves, so their results cause no further check */
    bool patient;       /* its requests outlast an outage, because a failure would discard work */
};

/* ---- bucket.c ---- */
/* The value of a global key in this member's view, else its default, else "". Never blocks. */
const char *bucket_server_setting(const char *key, struct arena *arena);
/* Reads the server's backups.target.NAME.* keys. Never blocks. */
int bucket_of_target(const char *name, struct arena *arena, struct bucket *out, struct error *err);
/* The same for keys that need not be stored, named without "backups.target.NAME.". Retired keys are left out. */
int bucket_of_settings(const char *name, const struct settings *keys, struct arena *arena, struct bucket *out,
                       struct error *err);
/* The retired encryption keys of a target, which need not exist any more, or "". Never blocks. */
const char *bucket_retired_keys(const char *name, struct arena *arena);
/* Lets these keys decrypt too. */
void bucket_add_keys(struct bucket *bucket, const char *keys, struct arena *arena);
/* The keys that are set for a target, in that form. Never blocks. */
struct settings bucket_settings(const char *name, struct arena *arena);
/* The names of all targets that have a key, in order. Never blocks. */
size_t bucket_target_names(struct arena *arena, const char ***out);
/* Validates the `target` of a backup request, which names a target or describes a bucket. */
int bucket_of_request(const Covey__V1__BackupUpload *upload, struct arena *arena, struct bucket *out,
                      struct error *err);
/* Returns a new command for covey-download about this key or prefix. */
json_t *bucket_command(const struct bucket *bucket, const char *key, struct arena *arena);
/* The same for reading a backup, which may be from before the target stopped encrypting. */
json_t *bucket_read_command(const struct bucket *bucket, const struct stored *backup, struct arena *arena);
/* Runs such a command, and takes it. The caller releases *out; `out` may be NULL. */
int bucket_run(const char *verb, json_t *command, json_t **out, struct error *err);
/* Lists the backups whose keys begin with `prefix`, ordered by key, with what their marks say. */
int bucket_list(const struct bucket *bucket, const char *prefix, struct arena *arena, struct stored **out,
                size_t *count, struct error *err);
/* Lists the keys of all objects that begin with `prefix`, whatever they are. */
int bucket_list_names(const struct bucket *bucket, const char *prefix, struct arena *arena, const char ***names,
                      size_t *count, struct error *err);
/* Store and read an object of 1 to BUCKET_SMALL_BYTES_MAX bytes with one request, encrypted like the backups. The
 * second appends to *out, or returns NOT_FOUND. */
enum { BUCKET_SMALL_BYTES_MAX = 2 << 20 };
int bucket_put(const struct bucket *bucket, const char *key, const void *data, size_t size, struct error *err);
int bucket_get(const struct bucket *bucket, const char *key, struct buf *out, struct error *err);
int bucket_find(const struct bucket *bucket, const char *key, struct arena *arena, struct stored *out,
                struct error *err);
/* The same with its marks, which takes a second request. */
int bucket_find_marked(const struct bucket *bucket, const char *key, struct arena *arena, struct stored *out,
                       struct error *err);
int bucket_delete(const struct bucket *bucket, const char *key, struct arena *arena, struct error *err);
/* Deletes a listed backup and its marks. */
int bucket_delete_backup(const struct bucket *bucket, const struct stored *backup, struct arena *arena,
                         struct error *err);
/* Downloads and decrypts a backup into a new upload of this member, which the caller removes after a success. */
int bucket_download(const struct bucket *bucket, const struct stored *backup, struct rpc_call *call,
                    struct host_backup_upload *out, struct error *err);
struct bucket_progress {
    /* Runs after each step, when the upload's file has `bytes`. An error ends the download. */
    int (*report)(void *ud, int64_t bytes, struct error *err);
    void *ud;
    bool single_parts; /* a step is one part, instead of all that a few seconds allow */
};
int bucket_download_with(const struct bucket *bucket, const struct stored *backup,
                         const struct bucket_progress *progress, struct arena *arena, struct host_backup_upload *out,
                         struct error *err);
/* Reads and decrypts all of a backup, and keeps nothing. The progress has no byte count. */
int bucket_read_through(const struct bucket *bucket, const struct stored *backup,
                        const struct bucket_progress *progress, struct arena *arena, struct error *err);

/* ---- upload.c: on the leader ---- */
struct upload {
    struct op *op; /* shows the progress, and can cancel the upload */
    const struct bucket *bucket;
    uint64_t member; /* has the file */
    const char *file;
    bool unique_name; /* no earlier object can have the key */
};
/* Sends the file as a multipart upload, which is discarded after a failure. *size is the object's. */
int upload_file(const struct upload *upload, const char *key, int64_t *size, struct error *err);
/* Sets the cluster and the epoch of a name to this cluster's. */
int upload_identify(struct stored_name *name, struct arena *arena, struct error *err);
/* Sends the file under this name, and checks that the bucket lists it. */
int upload_named(const struct upload *upload, const struct stored_name *name, struct error *err);

/* ---- configuration.c: on the leader ---- */
enum { CONFIGURATION_FORMAT = 1 };
/* Makes sure that the bucket has the cluster's configuration as of `since_ns` or later. */
int configuration_store(struct op *op, const struct bucket *bucket, int64_t since_ns, struct error *err);
/* After that: returns a copy of the configuration, with its key as "key". The caller releases it. */
json_t *configuration_copy(const struct bucket *bucket);

/* ---- send.c: on the leader ---- */
/* The `target` of a request for a backup of an instance or a volume, or NULL. */
const Covey__V1__BackupUpload *backup_upload_of(const ProtobufCMessage *request);
/* Inside the transaction that creates the operation: checks such a request. */
int backup_check_upload(struct sql *sql, const ProtobufCMessage *request, const struct backup_owner *owner,
                        const struct caller *caller, struct arena *arena, struct error *err);
/* Explains the failure of retention in *err, and keeps the queue from repeating a backup that is stored. */
int backup_fail_retention(struct op *op, struct error *err);
/* Completes `name`, stores the file under it, and then applies retention if it is scheduled. */
int backup_send_to_target(const struct upload *upload, const char *target, struct stored_name *name,
                          const struct retention *keep, struct error *err);

/* ---- database.c ---- */
/* bucket_of_target(), unless the database must not be sent there. */
int backup_database_bucket(const char *target, struct arena *arena, struct bucket *out, struct error *err);

/* ---- watch_results.c: the results of backups to named targets; storing a success or a failure blocks ---- */
void backup_watch_success(const char *target, const struct stored_name *name);
void backup_watch_deletion(void);
void backup_watch_failure(const char *target, enum stored_kind kind, int64_t id, const struct error *failure);
/* The same for a backup that a user has requested. It counts only if the object has a schedule for that target, whose
 * next backup can end the condition. */
void backup_watch_manual_failure(const char *target, enum stored_kind kind, int64_t id, const struct error *failure);

#endif
