/* Transfers one volume with its snapshots to a member: the root volume of an instance, or a custom volume. Moves,
 * copies, refreshes, replicas, migrations and imports all take these steps, in an operation on the leader:
 *
 *   1. transfer_init(), a destination (transfer_to_*), a source (transfer_from_*) and the snapshots.
 *   2. A write with transfer_record(), so that the new volumes are removed if the transfer never ends (copies.h).
 *   3. transfer_run(): the destination fetches the data. No byte passes the leader.
 *   4. A write with transfer_claim(), in which the caller stores the rows that name the new volumes.
 *   5. transfer_finish().
 *
 * Every attempt creates volumes with new IDs. Whichever member dies, rows therefore name only complete volumes.
 * The calls of step 3 end when the operation is cancelled, or a member goes offline. Before step 4, the caller ends the
 * time in which it can be cancelled (server/core/operations/interrupt.h).
 * All memory belongs to the operation's arena. */
#ifndef COVEY_SERVER_TRANSFER_TRANSFER_H
#define COVEY_SERVER_TRANSFER_TRANSFER_H

#include "copies.h"
#include "covey/internal/v1/agent.pb-c.h"
#include "server/core/base/settings.h"
#include "server/core/operations/operations.h"

enum { TRANSFER_MS = 24 * 3600 * 1000 }; /* for one volume of any size */

/* The volume itself, or one of its snapshots. */
struct transfer_part {
    Covey__Internal__V1__VolumeSpec *source; /* NULL unless the source is a member */
    Covey__Internal__V1__VolumeSpec *target;
    bool recorded; /* the target's ID is new, so no row names it before transfer_claim() */

    /* The settings of the volume. A sending server may provide them with the data; it sets `settings_received`. */
    struct settings config;
    const char *description;
    bool settings_received;

    /* Snapshots only. */
    int64_t row;             /* at the source; 0 if that is outside this cluster */
    const char *consistency; /* of a custom volume's snapshot; may be NULL */
    bool is_measured;        /* see arrival.h */
    int64_t bytes;
    const char *name;
    int64_t created_ns, expires_ns;
    Covey__V1__InstanceSnapshot *was; /* the configuration of an instance's snapshot */
};

struct transfer {
    struct op *op;
    char id[37]; /* of this attempt; also the ID of the new volume, unless a row already names another */
    struct transfer_part volume;
    struct transfer_part *snapshots; /* oldest first */
    size_t snapshot_count;
    struct transfer_part *kept; /* see transfer_keep_snapshots() */
    size_t kept_count;
    const char *subject; /* optional: precedes the errors of its copy, if the operation has several volumes */

    /* The destination. */
    bool arrives; /* the data is new to its project, unlike that of a move or a replica; see arrival.h */
    uint64_t member;
    struct copy_owner owner;
    Covey__Internal__V1__InstanceSpec *instance; /* NULL for a custom volume */
    Covey__Internal__V1__VolumeSpec *like;       /* optional: a similar volume there, so that only differences travel */
    bool keep_base; /* the next transfer will name this one's volume as `like`; see PullVolumeRequest */
    Covey__Internal__V1__VolumeSpec *replica; /* optional: the same for a move; see CopyPassRequest.like */
    bool compare;                             /* the base of `like` or `replica` may be wrong */
    int64_t *stale;                           /* set by transfer_skip_present(): rows of snapshots to delete */
    size_t stale_count;
    bool has_common_snapshot; /* set by transfer_skip_present() too */

    /* The source. Only the fields of its kind are set. */
    const struct transfer_source *source;
    const char *identity; /* of the instance or custom volume, for its copy's origin; NULL while it is unknown */
    uint64_t from;
    const char *from_address, *from_name;
    Covey__Internal__V1__InstanceSpec *moved; /* optional: the instance that moves, so that its logs travel too */
    bool moves;          /* the volume is locked for a move, so only its present user can write to it */
    bool freezes_source; /* reading the volume freezes its container, if that runs; see source_claim.h */
    const char *image;
    const char *upload;
    Covey__Internal__V1__UploadedDisk *disk; /* in that upload, if it is no backup */
    unsigned carried; /* the number, from 1, of a custom volume that comes with an instance's backup or migration */
    struct restore_route *restore;
    const Covey__Internal__V1__MigrationOffer *offer;
    const char *sender_id_map;      /* optional: volatile.idmap.last of a custom volume from another server */
    ProtobufCBinaryData hard_links; /* optional: see covey.v1.InstanceSource */
    uint32_t *wanted_carried;       /* these three: see TakeMigrationRequest */
    size_t wanted_carried_count;
    bool chooses_carried;
    bool peer_waits; /* a session with another server is open */

    enum { PASSES_NONE, PASSES_STREAMED, PASSES_FILES } passes; /* see passes.h */

    /* The volatile keys that the destination has chosen for a new instance, or NULL. */
    const Covey__Internal__V1__InstanceKeys *keys;
};

/* ---- planning ---- */

void transfer_init(struct transfer *transfer, struct op *op);

/* Both functions set the destination and empty the list of snapshots, so a transaction may repeat them. If the ID in
 * `instance` or `volume` is not transfer->id, the caller's rows must already name it. */
void transfer_to_root(struct transfer *transfer, uint64_t member, struct copy_owner owner,
                      Covey__Internal__V1__InstanceSpec *instance, Covey__Internal__V1__VolumeSpec *root);
void transfer_to_custom(struct transfer *transfer, uint64_t member, struct copy_owner owner,
                        Covey__Internal__V1__VolumeSpec *volume);

/* Inside a transaction: the source is `volume` on a member of this cluster, which may be the destination itself. */
int transfer_from_member(struct sql *sql, struct transfer *transfer, uint64_t member,
                         Covey__Internal__V1__VolumeSpec *volume, struct error *err);
/* The source is a backup that was uploaded to the destination. */
void transfer_from_backup(struct transfer *transfer, const char *upload);
/* The same for an upload that is the disk of a custom volume. */
void transfer_from_raw_upload(struct transfer *transfer, const char *upload);
/* The same for a disk from another hypervisor, which the destination converts. */
void transfer_from_uploaded_disk(struct transfer *transfer, const char *upload,
                                 Covey__Internal__V1__UploadedDisk *disk);
/* The source of a root volume is an image that the destination has. With "", an existing root stays and a new one is
 * empty. migration.h has the last kind of source: another server. */
void transfer_from_image(struct transfer *transfer, const char *fingerprint);

/* Appends a snapshot. Without a target it gets a new volume in the destination's pool. The result is valid until the
 * next call. */
struct transfer_part *transfer_add_snapshot(struct transfer *transfer, struct transfer_part snapshot);

/* For a live move within a pool that all members share, before transfer_record(): only the volume is copied. The
 * snapshots stay as they are, and transfer_run_snapshots() makes the source release them. */
void transfer_keep_snapshots(struct transfer *transfer);

struct transfer_present {
    int64_t row;
    const char *name;
    int64_t created_ns;
};
/* For a refresh: removes the snapshots that the destination already has with the same name and creation time, and lists
 * the destination's other snapshots in transfer->stale. `exclude_older` also removes the missing snapshots that
 * precede the last one that both sides have. Reorders and overwrites `present`. */
void transfer_skip_present(struct transfer *transfer, struct transfer_present *present, size_t count,
                           bool exclude_older);

/* ---- inside writes ---- */

/* Records the new volumes as being created by this operation. */
int transfer_record(struct sql *sql, const struct transfer *transfer, struct error *err);
/* Marks what this operation has created for the owner for removal. Other operations keep their volumes. */
int transfer_give_up(struct sql *sql, const struct transfer *transfer, struct error *err);
/* Calls transfer_give_up() for earlier attempts, and then transfer_record(). */
int transfer_record_retry(struct sql *sql, const struct transfer *transfer, struct error *err);
/* Deletes these records, because the caller's rows name the volumes from now on. ABORTED if they were given up. */
int transfer_claim(struct sql *sql, const struct transfer *transfer, struct error *err);
/* For a move: marks the source volumes, which belonged to `former`, for removal. */
int transfer_retire_source(struct sql *sql, const struct transfer *transfer, struct copy_owner former,
                           struct error *err);

/* ---- outside transactions; these block ---- */

/* op_write() for a step that every attempt performs again: its key contains the ID of the attempt. */
int transfer_write(const struct transfer *transfer, const char *step, db_write_fn fn, void *ud, struct error *err);

/* transfer_give_up() in a write of its own. */
int transfer_write_give_up(const struct transfer *transfer, struct error *err);

/* The destination fetches the snapshots and then the volume. */
int transfer_run(struct transfer *transfer, struct error *err);
/* The two halves of transfer_run(), for callers that need another order or release a lock in between. */
int transfer_run_snapshots(struct transfer *transfer, struct error *err);
int transfer_run_volume(struct transfer *transfer, struct error *err);

/* Reports the outcome to a sending server. It may delete its volume after a success, so call this only after the write
 * that stores the rows. Does nothing for other sources. */
void transfer_finish(struct transfer *transfer, bool stored);

/* Whether the operation must keep its state after this failure, because another run will continue it. */
bool transfer_will_resume(const struct error *err);

#endif
