/* The hooks through which a resource type follows membership, which itself knows no resource type by name.
 * server/daemon/nouns.c lists the types. */
#ifndef COVEY_SERVER_CLUSTER_NOUN_H
#define COVEY_SERVER_CLUSTER_NOUN_H

#include "server/core/base/daemon.h"

struct joining;

struct noun {                             /* any hook may be NULL */
    void (*bind)(struct daemon *daemon);  /* binds methods and operation kinds at startup, before any listener opens */
    void (*ready)(struct daemon *daemon); /* called when this member starts to serve */
    void (*blocked)(struct daemon *daemon); /* called when it begins to wait for the upgrade of other members */
    /* Called on the controller thread when this member has become leader, before it builds its first view. After an
     * error the hook is called again. */
    int (*lead)(struct daemon *daemon, struct error *err);
    /* Called on the leader's controller thread after each change and once a second; must not block. `serves` is false
     * while a rolling upgrade blocks this member. */
    void (*tick)(struct daemon *daemon, bool serves);
    /* Called when another member has become leader. Work that the former leader left unfinished on this host must be
     * settled at some point within `within_ms`. */
    void (*led)(struct daemon *daemon, int64_t within_ms);
    /* a leader of another epoch, or every peer, refused this member; may block */
    void (*refused)(struct daemon *daemon);
    /* Called on the leader before a forced removal changes anything, which an error refuses. May block. */
    int (*check_lost)(uint64_t member, const char *name, bool host_is_off, struct error *err);
    /* Called on the leader before a member is removed: copies the data that only this member holds, and fails over what
     * has replicas elsewhere. With `force` the member will not return, so only data that could still be saved causes an
     * error. May block. */
    int (*secure)(struct daemon *daemon, uint64_t member, bool force, struct error *err);
    const struct joining *joining; /* see join.h */
};

enum { NOUNS_MAX = 48 };
void noun_register(const struct noun *noun); /* at startup, in hook order; `noun` must be static */
const struct noun *const *nouns(void);       /* NULL-terminated */
/* These call the hook of the same name for every resource type. */
void nouns_led(struct daemon *daemon, int64_t within_ms);
void nouns_refused(struct daemon *daemon);
/* These stop at the first failure. */
int nouns_check_lost(uint64_t member, const char *name, bool host_is_off, struct error *err);
int nouns_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err);

#endif
