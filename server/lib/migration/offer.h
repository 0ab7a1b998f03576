/* What two servers tell each other on `control`, in the words of the agent's contract. */
#ifndef COVEY_SERVER_MIGRATION_OFFER_H
#define COVEY_SERVER_MIGRATION_OFFER_H

#include "covey/internal/v1/agent.pb-c.h"
#include "stream.h"
#include <jansson.h>

struct migration_offer {
    json_t *ids; /* whose files the volumes' are, as server/model/id_ranges.h has it; owned by whoever has the offer */
    Covey__Internal__V1__MigrationSnapshot **snapshots; /* names, times and configuration */
    size_t count;
    bool refresh;             /* an answer: only the snapshots that it names are wanted */
    bool xattrs;              /* both ends can send extended attributes */
    bool compress, no_delete; /* rsync runs with --compress; without --delete */
    bool fixed;   /* the sender uses the options of rsync that it has offered, whatever the answer says (lxd-migrate) */
    bool links;   /* both ends can send hard links and access lists */
    bool index;   /* both ends know the message that tells settings: index.h */
    bool disk;    /* the bytes of disks travel, not files */
    int64_t size; /* of the disk; 0: there are only files */
};

int migration_offer_send(struct migration_stream *control, const struct migration_offer *offer, struct error *err);
int migration_offer_receive(struct migration_stream *control, struct arena *arena, struct migration_offer *out,
                            struct error *err);
/* The last word of who receives; `why` NULL: all is there. Either side may say it early to break off. */
int migration_outcome_send(struct migration_stream *control, const struct error *why, struct error *err);
/* The other side's: an error when it failed there. */
int migration_outcome_receive(struct migration_stream *control, struct error *err);

#endif
