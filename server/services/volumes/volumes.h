/* Custom volumes: their rows, and what other services need of them. Everything that is loaded lives in the given arena.
 * handlers.h has the requests, and task.h the operations that transfer data. */
#ifndef COVEY_SERVER_VOLUMES_VOLUMES_H
#define COVEY_SERVER_VOLUMES_VOLUMES_H

#include "covey/v1/volume.pb-c.h"
#include "server/core/base/settings.h"
#include "server/core/operations/jobs.h"
#include "server/core/operations/operations.h"
#include "server/services/transfer/copies.h"

enum {
    VOLUME_NAME_BYTES_MAX = 63,
    VOLUME_MAKE_MS = 600000,
    VOLUME_COPY_MS = 24 * 3600 * 1000, /* for a volume of any size */
};

#define VOLUME_SHIFTED "security.shifted"
#define VOLUME_UNMAPPED "security.unmapped"

struct volume {
    int64_t id, pool_id, project_id, created_ns;
    uint64_t member; /* the member that has it; in a shared pool, the one that had it last */
    const char *pool, *project, *name, *description;
    const char *volume;      /* its ID on disk, which is used once */
    const char *member_name; /* "" in a shared pool */
    bool remote;             /* its pool is shared by all members */
    bool concurrent;         /* and several of them can use it at once */
    struct settings config;
    bool block; /* it is a disk: its content type is "block" or "iso" */
    bool iso;   /* its content type is "iso" */
};

/* ---- load.c: inside a transaction ---- */
struct volume_filter { /* 0 and NULL = all */
    const char *pool, *project, *name;
    uint64_t member;
    const char *type;                   /* only for root volumes: that of their instances */
    const char *first_name, *last_name; /* an inclusive range of names */
};
/* Loads a volume by its row ID. */
int volume_load(struct sql *sql, int64_t id, struct arena *arena, struct volume **out, struct error *err);
/* Lists complete volumes by name, then by member. The filter needs a pool and a project; NOT_FOUND if one is unknown.
 * The project is the request's, and may use the volumes of the default project. */
int volumes_load(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                 size_t *count, struct error *err);
/* The volumes of all pools and projects. */
int volumes_load_all(struct sql *sql, struct arena *arena, struct volume **out, size_t *count, struct error *err);
/* Finds the one volume that a request means. Fails if there is none, or if several members have one. */
int volume_find(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                struct error *err);
int volume_ambiguous(const char *name, struct error *err);
/* ALREADY_EXISTS if another volume, complete or not, has this name in the pool, project and member of `volume`. */
int volume_name_free(struct sql *sql, const struct volume *volume, struct error *err);
int volume_spec(struct sql *sql, const struct volume *volume, struct arena *arena,
                Covey__Internal__V1__VolumeSpec **out, struct error *err);
struct volume_user {
    const char *url;
    /* the row of the device option that names the volume; 0 if the instance has the device from a profile */
    int64_t source;
    int64_t instance; /* 0 for a profile */
    uint64_t member;  /* of the instance */
    bool profile;
    bool server;      /* the member itself uses the volume, and is then its only user */
    bool is_reserved; /* the instance may have the volume from an earlier configuration; see reserved.h */
};
/* Lists the profiles with a disk that names the volume, and the instances that are bound to it, on any member. */
int volume_users(struct sql *sql, const struct volume *volume, struct arena *arena, struct volume_user **out,
                 size_t *count, struct error *err);
/* ---- serving.c: volumes that hold a member's own images or backups ---- */
#define VOLUME_SERVES "volatile.server." /* the prefix of the hidden configuration keys that mark such a volume */
int volume_serves(struct sql *sql, int64_t id, bool *serves, struct error *err);

char *volume_url(const struct volume *volume, const char *type, struct arena *arena);
char *volume_snapshot_url(const struct volume *volume, const char *type, const char *snapshot, struct arena *arena);
/* Lists the root volumes of instances by name, then by member. `id` is the instance's row, and `volume` is not set. */
int volumes_of_instances(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                         size_t *count, struct error *err);
/* Finds the one root volume that a request means. */
int volume_find_instance(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                         struct error *err);
/* In the transaction that creates an operation: sets the member on which its work is done. */
int volume_op_place(struct sql *sql, const char *uuid, struct op_spec *op, uint64_t member, struct error *err);
char *volume_resources(const struct volume_filter *filter, struct arena *arena); /* JSON, for operations */

/* ---- hold.c: before a volume's content is replaced or moved ---- */
/* Begins a job of a kind that excludes attachments, and ends the visits of clients. `source` is the ID of a volume that
 * the job copies, or 0. FAILED_PRECONDITION if a running instance uses the volume, or if the kind changes content that
 * a saved state needs. The caller must not have claimed an instance. Blocks. */
int volume_hold(const struct volume *volume, enum job_kind kind, int64_t source, struct job **out, struct error *err);
/* The same without these checks, for a caller that has claimed the only instance that attaches the volumes. */
int volumes_hold_attached(const struct volume *const *volumes, size_t count, enum job_kind kind, struct job **out,
                          struct error *err);
/* The same for volumes that move with that instance, which may still attach them. Borrows its UUID. */
int volumes_hold_for_move(const struct volume *const *volumes, size_t count, const char *instance, struct job **out,
                          struct error *err);
/* FAILED_PRECONDITION if a stopped machine needs the volume's content to continue from its saved state.
 * `caller` is as for volume_user_is_shown(). */
int volume_check_no_saved_state(struct sql *sql, const struct volume *volume, const struct caller *caller,
                                struct arena *arena, struct error *err);

/* Before a deletion: FAILED_PRECONDITION when the member reports that the disk of the volume's pool is not mounted. A
 * member that cannot be asked does not prevent it: the files are removed when it is back. Blocks. */
int volume_check_pool_mounted(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct error *err);

/* ---- snapshots.c: the snapshots of custom volumes, inside a transaction ---- */
struct volume_snapshot {
    int64_t id, volume_id, created_ns, expires_ns; /* expires_ns 0 = never */
    const char *name, *description;
    const char *volume;      /* its ID on disk, in the pool and on the member of its volume */
    struct settings config;  /* the volume's configuration at the time */
    const char *consistency; /* see server/model/backups/consistency.h; NULL counts as "" */
};
struct volume_snapshot_filter {   /* 0 and NULL = all */
    int64_t id, volume;           /* rows */
    const char *name, *operation; /* `operation` is creating it; "" = complete snapshots */
    bool leaving;                 /* include those that a deletion has hidden, because it may still fail */
};
/* By volume, then by creation time. Empty until all members support them (storage/schema/011). */
int volume_snapshots_load(struct sql *sql, const struct volume_snapshot_filter *filter, struct arena *arena,
                          struct volume_snapshot **out, size_t *count, struct error *err);
/* Loads a complete snapshot, or returns NOT_FOUND. */
int volume_snapshot_load(struct sql *sql, int64_t volume, const char *name, struct arena *arena,
                         struct volume_snapshot **out, struct error *err);
/* Inserts the row and sets snapshot->id. `operation` is creating it, or is "" for a complete snapshot. */
int volume_snapshot_add(struct sql *sql, struct volume_snapshot *snapshot, const char *operation, struct error *err);
/* Deletes the rows, and marks their volumes for copies_remove() with the volume's ID. `count` may be NULL. */
int volume_snapshots_drop(struct sql *sql, const struct volume_snapshot_filter *filter, int64_t *count,
                          struct error *err);
/* Describes the snapshot for the host that has the volume `of`. */
Covey__Internal__V1__VolumeSpec *volume_snapshot_spec(const struct volume_snapshot *snapshot,
                                                      const Covey__Internal__V1__VolumeSpec *of, struct arena *arena);
Covey__Internal__V1__VolumeSettings *volume_settings_message(const struct settings *config, const char *description,
                                                             struct arena *arena);
/* Converts settings to and from the packed form that rows store. */
const void *volume_settings_pack(const struct settings *config, const char *description, struct arena *arena,
                                 size_t *len);
void volume_settings_unpack(struct sql_stmt *s, int column, struct arena *arena, struct settings *config,
                            const char **description);

/* ---- show.c ---- */
Covey__V1__StorageVolume *volume_show(const struct volume *volume, const struct volume_user *users, size_t user_count,
                                      struct arena *arena);

/* ---- create.c ---- */
#define VOLUME_CREATE_STEP "create" /* the key of a creation request's first write */
/* Inside a transaction: adds the pool's volume.* defaults to a new volume's configuration, and also to `defaults`. */
int volume_add_defaults(struct sql *sql, struct volume *volume, const char *driver, struct arena *arena,
                        struct settings *defaults, struct error *err);
/* Inside a write: inserts the volume's rows, and sets its `id` and `created_ns`. `term` is 0 for a complete volume, and
 * otherwise that of the leader that is creating it. */
int volume_insert(struct sql *sql, struct volume *volume, int64_t term, struct error *err);
/* Inside a write: deletes the volume that has the pool, project, member and name of `place`, if there is one. With a
 * `term`, it deletes only a volume that the leader of another term has left unfinished. */
int volume_drop_named(struct sql *sql, const struct volume *place, int64_t term, struct arena *arena,
                      struct error *err);
int volume_store_config(struct sql *sql, int64_t id, const struct settings *config, struct error *err);
/* For the leader's sweep: deletes the volumes that a former leader left unfinished. */
void volumes_sweep(void);

/* ---- instance_settings.c: the root volumes of instances ---- */
int volume_of_instance_update(struct rpc_call *call, const Covey__V1__UpdateStorageVolumeRequest *request,
                              struct error *err);
/* Changes the description of such a volume's snapshot. */
int volume_of_instance_snapshot_update(struct rpc_call *call,
                                       const Covey__V1__UpdateStorageVolumeSnapshotRequest *request, struct error *err);
/* Inside a transaction: gives the instance's volume the settings that the snapshot has recorded. */
int volume_settings_restore(struct sql *sql, int64_t instance, int64_t snapshot, struct error *err);
/* Read and write the settings, inside a transaction. `snapshot` is NULL for the instance's own volume. */
int volume_settings_read(struct sql *sql, int64_t instance, const char *snapshot, struct arena *arena,
                         struct settings *config, const char **description, struct error *err);
int volume_settings_write(struct sql *sql, int64_t instance, const char *snapshot, const struct settings *config,
                          const char *description, struct error *err);
/* Describes the root volume for its host. `volume` comes from volume_find_instance(). */
int volume_of_instance_spec(struct sql *sql, const struct volume *volume, struct arena *arena,
                            Covey__Internal__V1__VolumeSpec **out, struct error *err);

/* ---- load.c, offer.c: for snapshots ---- */
/* Inside a write: the volume `id` is the content from now on. The former one is marked for copies_remove(owner). */
int volume_replace(struct sql *sql, const struct volume *volume, const char *id, const char *owner, struct error *err);
/* Offers the content of one snapshot to another member or server, where it becomes a volume without snapshots. */
int volume_offer_snapshot(struct rpc_call *call, const Covey__V1__RenameStorageVolumeSnapshotRequest *request,
                          const struct volume_filter *filter, Covey__V1__Operation **out, struct error *err);

/* ---- restore.c: PUT with `restore` ---- */
/* `refusal` is the result of admitting the rest of the request. If that is an error, nothing is restored. */
int volume_restore(struct rpc_call *call, const struct volume_filter *filter, const char *snapshot,
                   const struct error *refusal, struct error *err);

/* ---- snapshot_show.c ---- */
Covey__V1__StorageVolumeSnapshot *volume_snapshot_show(const struct volume *volume,
                                                       const struct volume_snapshot *snapshot, struct arena *arena);

/* ---- names.c: links on hosts ---- */
/* Updates the links after a custom volume has been created, renamed or moved. */
void volume_name_follow(const struct volume *volume);
/* The same for the volumes of other objects. `name` has the form of covey.internal.v1.VolumeName. */
void volume_name_add(Covey__Internal__V1__VolumeNames *names, Covey__Internal__V1__VolumeKind kind, const char *id,
                     const char *name, struct arena *arena);
void volume_names_tell(uint64_t member, Covey__Internal__V1__VolumeNames *names, struct arena *arena);

/* ---- events.c ---- */
/* Emits a lifecycle event. `snapshot` is NULL for the volume itself, and `requestor` is NULL for the cluster. */
void volume_lifecycle(const struct caller *requestor, const char *action, const struct volume *volume,
                      const char *snapshot, const char *context_json);
/* Stores the description of an object beside its files, so that a recovery with an older database finds it
 * (server/ha/recovery). Call it after a creation or a move, before the event and before the former copy is removed.
 * `source` is the object's URL. Blocks; a failure is logged. */
void volume_describe(const char *source, const char *project);
void volumes_described_by(void (*fn)(const char *source, const char *project));
/* The part of a description that only covey has. */
#define ABOUT_OWN "covey"
#define ABOUT_VOLUME "volume"       /* its ID; a copy has another, so the copied file does not describe it */
#define ABOUT_PROJECT "project"     /* the project that it belongs to */
#define ABOUT_SNAPSHOTS "snapshots" /* the IDs of their volumes, by name */
/* Reads the description of a volume; the caller releases it. *about is NULL if there is none, which means that no
 * object has ever named the volume. NOT_FOUND if the volume does not exist. After other errors, that is unknown. */
int volume_about(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena, json_t **about,
                 struct error *err);
/* Emits a lifecycle event with the former name. `snapshot` is the new name of a renamed snapshot. */
void volume_renamed(const struct caller *requestor, const char *action, const struct volume *volume,
                    const char *snapshot, const char *former);

/* ---- rules.c: pure ---- */
int volume_type_check(const char *type, struct error *err);
/* NOT_FOUND unless volumes of this type can exist. */
int volume_has_rows(const char *type, struct error *err);
bool volume_type_is_root(const char *type); /* that of an instance's volume */
/* Fails for types whose volumes change only with their instance or image. */
int volume_changeable(const char *type, struct error *err);
int volume_name_check(const char *name, struct error *err);
int volume_config_check(const struct settings *config, struct error *err);
/* Refuses keys of a driver other than the pool's, unless `before` has them, as after a move from another pool. */
int volume_config_fits(const struct settings *config, const struct settings *before, const char *driver,
                       struct error *err);
/* Whether a volume in a pool of this driver can have the key. Other servers and their backups have more keys. */
bool volume_key_supported(const char *key, const char *driver);
bool volume_flag(const struct settings *config, const char *key); /* false when it is not set */
int64_t volume_size(const struct settings *config);               /* bytes; 0 = no limit */
const char *volume_content(const struct volume *volume);          /* content type */
/* Sets `block` and `iso`. Any other name, and NULL, mean "filesystem". */
void volume_set_content(struct volume *volume, const char *name);
/* The number of a content type's name in storage_volumes.content_type. */
enum volume_content_number { CONTENT_FILESYSTEM = 0, CONTENT_BLOCK = 1, CONTENT_ISO = 2 };
enum volume_content_number volume_content_number(const char *name);

#endif
