/* Transfers to and from other servers, with LXD's migration protocol. The member concerned talks to the other server
 * itself (server/agent/transfer). The streams can be used only once: if the leader or that member dies, the migration
 * fails, and the user starts it again. */
#ifndef COVEY_SERVER_TRANSFER_MIGRATION_H
#define COVEY_SERVER_TRANSFER_MIGRATION_H

#include "transfer.h"

/* The other server. Without a URL, a client connects to this operation and presents the secrets. */
struct migration_peer {
    const char *url, *certificate;
    struct settings secrets; /* of the streams "control" and "fs" */
};

/* ---- for handlers ---- */

/* Generates the secrets of the streams as a map of `entry` messages. *metadata is their JSON, for the operation. */
void *migration_new_secrets(const ProtobufCMessageDescriptor *entry, size_t *count, const char **metadata,
                            struct arena *arena);
/* Validates the source of a migration in pull mode. */
int migration_check_pull(const char *url, size_t secret_count, struct error *err);
/* Checks the size of a request's list of hard links. */
int migration_check_links(size_t bytes, struct error *err);
/* Returns the target to store with a sending operation: `push` after validation, or else a target with new secrets,
 * whose JSON is *metadata. NULL on error. */
Covey__V1__MigrationTarget *migration_target(Covey__V1__MigrationTarget *push, const char **metadata,
                                             struct arena *arena, struct error *err);

/* ---- receiving ---- */

/* Makes the peer the source of the transfer. `member`, the destination, connects and sets transfer->offer. It then
 * waits a minute for transfer_run(). Blocks. */
int transfer_from_server(struct transfer *transfer, uint64_t member, const struct migration_peer *peer,
                         struct error *err);
/* The source is a custom volume that follows an instance in its session. `carried` is its number in the offer's list.
 * Run such transfers in that order, after the root's. Only the root's needs transfer_finish(). */
void transfer_from_session(struct transfer *transfer, unsigned carried);
/* Adds all snapshots of the offer. Call it after setting the destination. */
void transfer_add_offered(struct transfer *transfer);

/* ---- sending: the transfer has a member as its source, and no destination. These block. ---- */

/* Waits for the other server without sending anything. Claim the source only afterwards: a client abandons the
 * operation when the receiver refuses the copy, and a receiver waits only seconds for its connection. If
 * migration_send() does not follow, call migration_cancel(). */
int migration_await_receiver(struct transfer *transfer, const Covey__V1__MigrationTarget *target, struct error *err);
/* Sends the volume and its snapshots to that receiver. */
int migration_send(const struct transfer *transfer, const Covey__V1__MigrationTarget *target, bool custom,
                   struct error *err);

struct migration_carried { /* the own volumes of an instance */
    struct transfer **volumes;
    size_t count;
    const char *list; /* see SendMigrationRequest */

    /* The result: the positions of those that the receiver has taken. */
    const uint32_t *sent;
    size_t sent_count;
};
/* The same for an instance. Refuses a receiver that does not know such volumes, if there are any. */
int migration_send_instance(const struct transfer *root, const Covey__V1__MigrationTarget *target,
                            struct migration_carried *carried, struct error *err);

/* ---- both directions ---- */

/* Ends the session of an operation on the member, even if the request that opens it has not arrived yet. */
void migration_cancel(uint64_t member, const char *operation);
/* Reports success to a sender that may still wait for an earlier run of the operation. */
void migration_confirm(uint64_t member, const char *operation);

#endif
