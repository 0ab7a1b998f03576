/* The members on which the last update of an instance's replica has failed. The records are only in the leader's
 * memory, and end after some hours, with a move of the instance, and with the leadership. Any thread; never blocks. */
#ifndef COVEY_SERVER_REPLICAS_SETBACKS_H
#define COVEY_SERVER_REPLICAS_SETBACKS_H

#include "server/services/instances/instance.h"

/* The figures on which it depends whether an update fits. More is better, and INT64_MIN is unknown. */
enum room_figure {
    ROOM_TARGET,    /* the member's free bytes, less those of the instance's files */
    ROOM_SOURCE,    /* the free bytes on the instance's member, as far as they could matter */
    ROOM_SNAPSHOTS, /* the negated number of snapshots */
    ROOM_FIGURES,
};

struct setback {
    struct error failure;
    bool lacks_space;                 /* the update is known not to fit; the other fields are only for that */
    bool is_doubtful;                 /* the figures do not explain the failure, so the record ends soon */
    int64_t former;                   /* the row of the member's replica, or 0 */
    int64_t former_bytes, data_bytes; /* of the files of that replica and of the instance; -1 if unknown */
    int64_t room[ROOM_FIGURES];       /* the best figures with which it has been tried */
};

/* Leaves `out` unchanged without a record. */
bool setback_find(const struct instance *instance, uint64_t member, struct setback *out);
/* Replaces the record. NULL deletes it. */
void setback_store(const struct instance *instance, uint64_t member, const struct setback *setback);

#endif
