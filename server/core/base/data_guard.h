/* The one guard that decides whether data may be deleted or replaced. Every path asks it before it changes anything,
 * and again in the transaction that makes the loss final. A refusal names a way out that every client has.
 *
 * security.protection.delete guards an instance's present data, and that of the custom volumes which it attaches
 * (server/services/volumes/guard.h). Its snapshots and backups can be deleted by name, and expire as their keys say.
 *
 * Functions with `sql` run inside a transaction. The others are pure. */
#ifndef COVEY_SERVER_CORE_BASE_DATA_GUARD_H
#define COVEY_SERVER_CORE_BASE_DATA_GUARD_H

#include "settings.h"

#define DELETE_PROTECTION_KEY "security.protection.delete"

enum data_loss {
    LOSS_DELETION, /* also the end of an ephemeral instance */
    LOSS_PROJECT,  /* the forced deletion of its project */
    LOSS_REFRESH,
    LOSS_REBUILD,
    LOSS_ROLLBACK, /* the restore of a snapshot */
    LOSS_RESTORE,  /* the restore of a backup in place */
    LOSS_REPLICAS, /* it is given up, and its replicas are deleted */
    LOSS_MEMBER,   /* the forced removal of its member */
    LOSS_DATABASE, /* its server joins a cluster, or disables clustering */
};

/* ---- protection ---- */

/* For callers that have the instance's expanded configuration, and only predict the guard's answer. */
bool data_guard_protects(const struct settings *expanded);
/* Fails with CAUSE_PROTECTED, and with the advice on lifting the protection. */
int data_guard_refuse(const char *project, const char *name, enum data_loss loss, struct error *err);
/* Refuses a protected instance. One that does not exist has nothing to lose. */
int data_guard_instance(struct sql *sql, int64_t instance, enum data_loss loss, struct error *err);
/* Before a forced removal: refuses the member's protected instances, except for the copies that failovers have left.
 * With `fails_over`, those that have a replica or shared storage are still going to leave the member. */
int data_guard_member(struct sql *sql, uint64_t member, bool fails_over, struct error *err);
/* Before this server's database is discarded: refuses instances, custom volumes and the keys of backup targets. With
 * `is_confirmed`, it refuses only protected instances. `action` continues "Cannot ". */
int data_guard_database(struct sql *sql, const char *action, bool is_confirmed, struct error *err);

/* ---- the origins of copies ---- */

enum data_owner { DATA_OF_INSTANCE, DATA_OF_VOLUME };

/* An instance's identity is its volatile.uuid. A custom volume's is its creation time, which no move, rename, refresh
 * or restore changes. */
const char *data_identity_of_volume(int64_t created_ns, struct arena *arena);

/* Records the identity of the object that the row `id` is a copy of. "" means that it is no copy; NULL does nothing. */
int data_origin_store(struct sql *sql, enum data_owner owner, int64_t id, const char *identity, struct error *err);
/* *identity is NULL if the origin is unknown. */
int data_origin_load(struct sql *sql, enum data_owner owner, int64_t id, struct arena *arena, const char **identity,
                     struct error *err);

struct refresh_source {
    const char *identity; /* NULL if another server has not revealed it */
    int64_t row;          /* 0 for a source on another server */
    bool has_snapshot;    /* the target has one of the source's snapshots; with `row`, the guard looks for one too */
    bool replaces;        /* the client has asked to replace a target that is no copy of the source */
};
/* Refuses a refresh of the row `id` unless it is a copy of the source. If the identity of the source or the origin of
 * the target is unknown, a common snapshot must show that. */
int data_guard_origin(struct sql *sql, enum data_owner owner, int64_t id, const struct refresh_source *source,
                      struct error *err);

#endif
