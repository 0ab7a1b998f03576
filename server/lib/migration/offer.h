/* The messages that two servers exchange on `control`, converted to and from the agent's types. */
#ifndef COVEY_SERVER_MIGRATION_OFFER_H
#define COVEY_SERVER_MIGRATION_OFFER_H

#include "covey/internal/v1/agent.pb-c.h"
#include "stream.h"
#include <jansson.h>

struct migration_offer {
    /* the UID/GID map of the files, in the form of server/model/instances/id_ranges.h; owned by the offer's holder */
    json_t *ids;
    Covey__Internal__V1__MigrationSnapshot **snapshots; /* names, times and configuration */
    size_t count;
    bool refresh;             /* in an answer: only the snapshots that it names are wanted */
    bool xattrs;              /* both ends can send extended attributes */
    bool compress, no_delete; /* rsync runs with --compress; without --delete */
    bool fixed;     /* the sender uses the rsync options that it has offered, whatever the answer says (lxd-migrate) */
    bool links;     /* both ends can send hard links and ACLs */
    bool checksums; /* both ends can compare contents; in an answer, they must */
    bool unprivileged; /* in an answer: the container cannot have the attributes trusted.* and security.* */
    bool index;        /* both ends support the message of index.h */
    bool disk;         /* the bytes of disks travel, not files */
    bool extents;      /* both ends can leave out the holes of disks */
    int64_t size;      /* of the disk; 0 for files */
    char *identity;    /* of the source; NULL or empty if it is unknown */
    /* An instance's own volumes, between servers of covey; see lxd_migration.proto. */
    char *carried_list; /* NULL or empty if there are none */
    bool chooses_carried;
    uint32_t *wanted_carried;
    size_t wanted_carried_count;
};

int migration_offer_send(struct migration_stream *control, const struct migration_offer *offer, struct error *err);
int migration_offer_receive(struct migration_stream *control, struct arena *arena, struct migration_offer *out,
                            struct error *err);
/* Sends the receiver's outcome; `why` is NULL for success. Either side may send a failure early to abort. */
int migration_outcome_send(struct migration_stream *control, const struct error *why, struct error *err);
/* Receives the other side's outcome, and returns its failure as an error. */
int migration_outcome_receive(struct migration_stream *control, struct error *err);

#endif
