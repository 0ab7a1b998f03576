/* Keeps an update from replacing the last contents of a root or volume that has become entirely empty. Those contents
 * become an ordinary snapshot on the instance's member, so users can restore, copy and delete them, and the update
 * takes them to all replicas. On the leader; everything lives in the operation's arena, or in the given one. */
#ifndef COVEY_SERVER_REPLICAS_LAST_CONTENTS_H
#define COVEY_SERVER_REPLICAS_LAST_CONTENTS_H

#include "replicas.h"

struct sent_volumes;

struct last_contents {
    struct op *op;
    const struct instance *instance;
    const Covey__Internal__V1__SnapshotVolumeRequest *sent; /* its hidden snapshots exist */
    const struct sent_volumes *volumes;
    const struct replica *replicas; /* the former ones, newest first */
    size_t replica_count;
    bool holds_instance; /* the caller has claimed the instance */

    bool kept;               /* a snapshot was created */
    const char *empty_parts; /* for struct replica */
    uint64_t *unread;        /* members whose copy may have such contents, but could not be examined */
    size_t unread_count;
};

/* In an update, before anything is sent. Blocks. */
int last_contents_keep(struct last_contents *contents, struct error *err);
/* FAILED_PRECONDITION if the member's replica must be neither replaced nor dropped. Accepts a zeroed struct. */
int last_contents_check_member(const struct last_contents *contents, uint64_t member, struct error *err);

/* Inside a transaction: the conditions for the parts that are empty in the instance's newest replica, and whose last
 * contents are kept. */
int last_contents_conditions(struct sql *sql, const struct instance *instance, const struct replica *newest,
                             struct arena *arena, struct condition **out, size_t *count, struct error *err);

#endif
