/* What a part of the daemon wants to know of membership, which itself knows no kind of objects by name.
 * server/daemon/nouns.c lists them. */
#ifndef COVEY_SERVER_CLUSTER_NOUN_H
#define COVEY_SERVER_CLUSTER_NOUN_H

#include "server/core/base/daemon.h"

struct joining;

struct noun {                             /* functions may be NULL */
    void (*bind)(struct daemon *daemon);  /* at start, before anybody listens: its methods, its kinds of operations */
    void (*ready)(struct daemon *daemon); /* this member serves from now on */
    /* On the controller's thread: this member leads and has not made a view yet. With an error it is asked again. */
    int (*lead)(struct daemon *daemon, struct error *err);
    /* On the leader's controller thread, after each change and each second; never blocks. `serves`: it is not blocked
     * by an upgrade. */
    void (*tick)(struct daemon *daemon, bool serves);
    /* Another member leads: what the former leader left half done on this host is to be settled at some moment within
     * this time. */
    void (*led)(struct daemon *daemon, int64_t within_ms);
    void (*refused)(struct daemon *daemon); /* by a leader of another epoch, or by everybody; may block */
    /* On the leader, before a member goes: what only that one holds is copied, what others hold copies of goes on there.
     * `force`: it will not come back, so an error is only what can still be saved. May block. */
    int (*secure)(struct daemon *daemon, uint64_t member, bool force, struct error *err);
    const struct joining *joining; /* join.h */
};

enum { NOUNS_MAX = 32 };
void noun_register(const struct noun *noun); /* static storage; at start, in the order in which they are told */
const struct noun *const *nouns(void);       /* ends with NULL */
/* Each one's function of that name. */
void nouns_led(struct daemon *daemon, int64_t within_ms);
void nouns_refused(struct daemon *daemon);
int nouns_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err); /* until the first failure */

#endif
