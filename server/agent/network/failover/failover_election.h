/* One member's part in the election of a failover address's holder; see docs/design/failover-addresses.md. Pure: the
 * caller passes in what it has heard and the monotonic time, and carries out the actions. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FAILOVER_ELECTION_H
#define COVEY_SERVER_AGENT_NETWORK_FAILOVER_ELECTION_H

#include "proto/core/core.h"

/* Sent in adverts, so the numbers never change. "Isolated" members have no leader, or not yet its state. */
enum election_priority {
    PRIORITY_RESIGNING = 0, /* never claims an address */
    PRIORITY_ISOLATED_EVACUATED = 1,
    PRIORITY_ISOLATED = 2,
    PRIORITY_EVACUATED = 3,
    PRIORITY_NORMAL = 4,
};

enum election_action {
    ELECTION_QUERY_HOLDER = 1, /* send a query to the host that has answered last */
    ELECTION_QUERY_ALL = 2,
    ELECTION_ADVERTISE = 4,
    ELECTION_ANNOUNCE = 8, /* with ELECTION_ADVERTISE: also update the clients' caches */
    ELECTION_FENCE = 16,   /* send an advert that does not hold, before any query */
};

struct election {
    /* The caller keeps these up to date. */
    uint64_t member;
    enum election_priority priority;
    unsigned turn, turns; /* this member's place among all, which orders simultaneous claims */
    int64_t offline_ms;   /* how long a holder's daemon may be silent while its kernel answers */

    /* The caller reads these. */
    bool holds;
    uint64_t holder; /* the other member that has advertised last, until it is fenced; or 0 */

    /* A standby's. A time of 0 means never. */
    unsigned unanswered; /* queries in a row */
    bool hurries;        /* no holder is expected to answer */
    bool preempts;       /* the planned claim takes the address from a holder that answers */
    unsigned fences;     /* sent since the last advert or silence */
    int64_t claim_ms, advert_heard_ms, outranks_since_ms, fence_ms;
    uint64_t fenced_holder; /* `holder` at `fence_ms` */

    /* A holder's. */
    enum election_priority advertised;
    unsigned repeats;          /* of the next adverts, at short intervals */
    bool announces;            /* these repeats follow a claim */
    unsigned contested_rounds; /* in a row, in which another host has answered */
    bool contested;            /* in the current round */
    int64_t advert_sent_ms;

    int64_t due_ms; /* of the next query or advert */
};

/* Starts again, as the holder if the kernel has the address. Keeps the caller's fields. */
void election_start(struct election *election, bool holds, int64_t now_ms);
/* Another host's kernel has answered for the address. */
void election_hear_answer(struct election *election);
/* Another host has asked who has the address. */
void election_hear_query(struct election *election, bool unicast);
/* Another member has advertised that it holds the address. Afterwards this member may have ceased to hold it. */
void election_hear_advert(struct election *election, uint64_t member, unsigned priority, int64_t now_ms);
/* Returns the actions that are due, as a sum. */
unsigned election_step(struct election *election, int64_t now_ms);
int64_t election_next_ms(const struct election *election);

/* Whether this member should take the address now. The caller then calls election_claim(), or after a failure
 * election_start(). */
bool election_wants_claim(const struct election *election, int64_t now_ms);
/* Whether the host that this member takes the address from is running, and may have open connections. */
bool election_has_predecessor(const struct election *election, int64_t now_ms);
/* Whether that host has advertised. Otherwise only its kernel has answered since this member has started. */
bool election_knows_predecessor(const struct election *election);
void election_claim(struct election *election, int64_t now_ms);

/* Whether a standby gets answers. */
bool election_is_answered(const struct election *election);
/* Whether a host that is not a member keeps answering. */
bool election_hears_foreign_host(const struct election *election);

#endif
