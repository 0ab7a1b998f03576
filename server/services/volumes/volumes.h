/* Custom volumes: rows of storage_volumes and what is known of them. Everything loaded lives in the arena that was
 * given. */
#ifndef COVEY_SERVER_VOLUMES_VOLUMES_H
#define COVEY_SERVER_VOLUMES_VOLUMES_H

#include "covey/v1/volume.pb-c.h"
#include "server/core/base/settings.h"
#include "server/core/operations/busy.h"
#include "server/core/operations/operations.h"
#include "server/services/transfer/copies.h"

enum {
    VOLUME_NAME_BYTES_MAX = 63,
    VOLUME_MAKE_MS = 600000,
    VOLUME_COPY_MS = 24 * 3600 * 1000, /* of any size */
};

#define VOLUME_SHIFTED "security.shifted"
#define VOLUME_UNMAPPED "security.unmapped"

struct volume {
    int64_t id, pool_id, project_id, created_ns;
    uint64_t member; /* that has it, or of a remote one: that had it last */
    const char *pool, *project, *name, *description;
    const char *volume;      /* id on the disk, used once */
    const char *member_name; /* "" = all members see it */
    bool remote;             /* its pool is one that all members see */
    struct settings config;
    bool block; /* a disk */
};

/* ---- load.c: inside of a transaction ---- */
struct volume_filter { /* 0 and NULL = all */
    const char *pool, *project, *name;
    uint64_t member;
};
/* By its row; NOT_FOUND `Storage pool volume not found`. */
int volume_load(struct sql *sql, int64_t id, struct arena *arena, struct volume **out, struct error *err);
/* Whether all members know them. */
int volumes_known(struct sql *sql, bool *known, struct error *err);
/* Those that are there, by name, then by member. NOT_FOUND for an unknown pool or project. `project`: whose requests
 * they answer; it may use those of the default one. */
int volumes_load(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                 size_t *count, struct error *err);
/* The volumes of all pools and projects. */
int volumes_load_all(struct sql *sql, struct arena *arena, struct volume **out, size_t *count, struct error *err);
/* The one that a request means: NOT_FOUND `Storage pool volume not found`, or which members have one each. */
int volume_find(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                struct error *err);
int volume_ambiguous(const char *name, struct error *err);
/* ALREADY_EXISTS when a volume that is there, or is being made, has the name where `volume` is to be. */
int volume_name_free(struct sql *sql, const struct volume *volume, struct error *err);
int volume_spec(struct sql *sql, const struct volume *volume, struct arena *arena,
                Covey__Internal__V1__VolumeSpec **out, struct error *err);
struct volume_user {
    const char *url;
    int64_t source;   /* row of the device's option that names the volume; 0: a profile's, listed by itself */
    int64_t instance; /* 0: a profile */
    uint64_t member;  /* of the instance */
    bool profile;
    bool server; /* the member itself, which has no other users beside it */
};
/* Instances that see it, and profiles, with a device that names it. */
int volume_users(struct sql *sql, const struct volume *volume, struct arena *arena, struct volume_user **out,
                 size_t *count, struct error *err);
/* ---- serving.c: volumes that hold a member's own images or backups ---- */
#define VOLUME_SERVES "volatile.server." /* keys of such a volume's configuration, which nobody else sees */
int volume_serves(struct sql *sql, int64_t id, bool *serves, struct error *err);

char *volume_url(const struct volume *volume, const char *type, struct arena *arena);
char *volume_snapshot_url(const struct volume *volume, const char *type, const char *snapshot, struct arena *arena);
/* Volumes of instances, by name, then by member: `id` is the instance's row, `volume` is not set. */
int volumes_of_instances(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                         size_t *count, struct error *err);
/* The one that a request means. */
int volume_find_instance(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                         struct error *err);
/* In the transaction that makes an operation: its work is done on this member. */
int volume_op_place(struct sql *sql, const char *uuid, struct op_spec *op, uint64_t member, struct error *err);
char *volume_resources(const struct volume_filter *filter, struct arena *arena); /* JSON, for operations */

/* ---- hold.c: its content is to be replaced, or to go elsewhere ---- */
/* Nothing works on the volume and no instance attaches it until volume_release(). FAILED_PRECONDITION when one that runs
 * has it. */
int volume_hold(const struct volume *volume, const char *action, struct error *err);
void volume_release(const struct volume *volume);

/* Before a deletion: FAILED_PRECONDITION when the member reports that the disk of the volume's pool is not mounted. A
 * member that cannot be asked does not prevent it: the files are removed when it is back. Blocks. */
int volume_check_pool_mounted(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct error *err);

/* ---- snapshots.c: those of custom volumes, inside of a transaction ---- */
struct volume_snapshot {
    int64_t id, volume_id, created_ns, expires_ns; /* expires_ns 0 = never */
    const char *name, *description;
    const char *volume;     /* id on the disk, on the member and in the pool of its volume */
    struct settings config; /* what the volume had then */
};
struct volume_snapshot_filter {   /* 0 and NULL = all */
    int64_t id, volume;           /* rows */
    const char *name, *operation; /* of the one that makes it; "" = those that are there */
    bool leaving;                 /* of this volume also those that a deletion has hidden, which may still fail */
};
/* By volume, then by creation. Nothing before all members know them (storage/schema/011). */
int volume_snapshots_load(struct sql *sql, const struct volume_snapshot_filter *filter, struct arena *arena,
                          struct volume_snapshot **out, size_t *count, struct error *err);
/* One that is there; NOT_FOUND `Snapshot not found`. */
int volume_snapshot_load(struct sql *sql, int64_t volume, const char *name, struct arena *arena,
                         struct volume_snapshot **out, struct error *err);
/* Adds the row of `snapshot` (its `id` is set), made by `operation`; "" = it is there. */
int volume_snapshot_add(struct sql *sql, struct volume_snapshot *snapshot, const char *operation, struct error *err);
/* Their rows go; what members have of them is for copies_remove(<id of the volume>). *count, if not NULL: how many. */
int volume_snapshots_drop(struct sql *sql, const struct volume_snapshot_filter *filter, int64_t *count,
                          struct error *err);
/* Whether all members know them: `Wait for other cluster nodes to upgrade their versions`. */
int volume_snapshots_ready(struct sql *sql, struct error *err);
/* What the host of `of` has for it. */
Covey__Internal__V1__VolumeSpec *volume_snapshot_spec(const struct volume_snapshot *snapshot,
                                                      const Covey__Internal__V1__VolumeSpec *of, struct arena *arena);
Covey__Internal__V1__VolumeSettings *volume_settings_message(const struct settings *config, const char *description,
                                                             struct arena *arena);
/* Settings as rows keep them, packed, in arena; and back. */
const void *volume_settings_pack(const struct settings *config, const char *description, struct arena *arena,
                                 size_t *len);
void volume_settings_unpack(struct sql_stmt *s, int column, struct arena *arena, struct settings *config,
                            const char **description);

/* ---- show.c: the same for callers ---- */
Covey__V1__StorageVolume *volume_show(const struct volume *volume, const struct volume_user *users, size_t user_count,
                                      struct arena *arena);

/* ---- create.c, change.c ---- */
#define VOLUME_CREATE_STEP "create" /* of the request: the key of its first write */
/* In a transaction: adds the volume.* keys of its pool to a new volume's configuration, and those to `defaults`. */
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
/* Those that a former leader was making, whose rows go. On the leader's sweep. */
void volumes_sweep(void);

/* ---- instance_settings.c: volumes of instances ---- */
int volume_of_instance_update(struct rpc_call *call, const Covey__V1__UpdateStorageVolumeRequest *request,
                              struct error *err);
/* The description that a snapshot of one has. */
int volume_of_instance_snapshot_update(struct rpc_call *call,
                                       const Covey__V1__UpdateStorageVolumeSnapshotRequest *request, struct error *err);
/* Inside a transaction: gives the instance's volume the settings that the snapshot has recorded. */
int volume_settings_restore(struct sql *sql, int64_t instance, int64_t snapshot, struct error *err);
/* What they are now, and by a backup. `snapshot`: NULL for the instance. */
int volume_settings_read(struct sql *sql, int64_t instance, const char *snapshot, struct arena *arena,
                         struct settings *config, const char **description, struct error *err);
int volume_settings_write(struct sql *sql, int64_t instance, const char *snapshot, const struct settings *config,
                          const char *description, struct error *err);
/* What its member's host needs. `volume`: from volume_find_instance(). */
int volume_of_instance_spec(struct sql *sql, const struct volume *volume, struct arena *arena,
                            Covey__Internal__V1__VolumeSpec **out, struct error *err);

/* ---- load.c, offer.c: for snapshots ---- */
/* Inside a write: the volume `id` is the content from now on. The former one is marked for copies_remove(owner). */
int volume_replace(struct sql *sql, const struct volume *volume, const char *id, const char *owner, struct error *err);
/* Offers the content of one snapshot to another member or server, where it becomes a volume without snapshots. */
int volume_offer_snapshot(struct rpc_call *call, const Covey__V1__RenameStorageVolumeSnapshotRequest *request,
                          const struct volume_filter *filter, Covey__V1__Operation **out, struct error *err);

/* ---- restore.c: PUT with `restore` ---- */
/* `refusal`: what the admission of the rest of the request has found. If that is an error, nothing is restored. */
int volume_restore(struct rpc_call *call, const struct volume_filter *filter, const char *snapshot,
                   const struct error *refusal, struct error *err);

/* ---- snapshot_show.c ---- */
Covey__V1__StorageVolumeSnapshot *volume_snapshot_show(const struct volume *volume,
                                                       const struct volume_snapshot *snapshot, struct arena *arena);

/* ---- names.c: links on hosts ---- */
/* After a custom volume came into being or got another name or place. */
void volume_name_follow(const struct volume *volume);
/* The same for volumes of other objects. `name`: as covey.internal.v1.VolumeName has it. */
void volume_name_add(Covey__Internal__V1__VolumeNames *names, Covey__Internal__V1__VolumeKind kind, const char *id,
                     const char *name, struct arena *arena);
void volume_names_tell(uint64_t member, Covey__Internal__V1__VolumeNames *names, struct arena *arena);

/* ---- events.c ---- */
/* `snapshot` NULL: of the volume itself. requestor NULL: the cluster. */
void volume_lifecycle(const struct caller *requestor, const char *action, const struct volume *volume,
                      const char *snapshot, const char *context_json);
/* Has an object described beside its files (server/ha/recovery), so that an older database finds it again: once it is made or has moved, before anybody hears of that,
 * and before its former copy goes. `source`: its URL. Blocks; a failure is logged. */
void volume_describe(const char *source, const char *project);
void volumes_described_by(void (*fn)(const char *source, const char *project));
/* The part of a description that only covey has. */
#define ABOUT_OWN "covey"
#define ABOUT_VOLUME "volume"       /* its id: a copy has another one, and this file says nothing of it */
#define ABOUT_PROJECT "project"     /* where it belongs */
#define ABOUT_SNAPSHOTS "snapshots" /* ids of their volumes, by name */
/* The description of a volume, which the caller releases; *about NULL: it has none, so no object has ever had it. NOT_FOUND: there is no such volume; other
 * errors: that is not known. */
int volume_about(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena, json_t **about,
                 struct error *err);
/* The same with the former name; `snapshot` is the new one. */
void volume_renamed(const struct caller *requestor, const char *action, const struct volume *volume,
                    const char *snapshot, const char *former);

/* ---- rules.c: pure ---- */
int volume_type_check(const char *type, struct error *err);
/* Whether there are volumes of this type; NOT_FOUND otherwise. */
int volume_has_rows(const char *type, struct error *err);
/* Whether what it names is made and changed here, and not with its instance or image. */
int volume_changeable(const char *type, struct error *err);
int volume_name_check(const char *name, struct error *err);
int volume_config_check(const struct settings *config, struct error *err);
/* Refuses keys of another driver than the pool's, unless the volume has them from `before`, as those that came from another pool. */
int volume_config_fits(const struct settings *config, const struct settings *before, const char *driver,
                       struct error *err);
/* Whether a volume in a pool of this driver can have the key. Other servers and their backups have more keys. */
bool volume_key_supported(const char *key, const char *driver);
bool volume_flag(const struct settings *config, const char *key); /* false when it is not set */
int64_t volume_size(const struct settings *config);               /* bytes; 0 = no limit */
const char *volume_content(const struct volume *volume);          /* content type */

#endif
