/* Shared by the files of failover addresses; see failover.h. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FAILOVER_PRIVATE_H
#define COVEY_SERVER_AGENT_NETWORK_FAILOVER_PRIVATE_H

#include "failover.h"
#include "failover_election.h"
#include "failover_link.h"
#include "server/model/networks/failover_rules.h"

#include <pthread.h>

enum { FAILOVER_DRAIN_MS = 10000 }; /* for which connections can continue through the previous holder */

struct failover_peer {
    uint64_t id;
    uint8_t hwaddr[MAC_BYTES]; /* in the overlay; it identifies the member in adverts */
};

struct failover_address {
    /* From the rules and the overlay. */
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    uint8_t own_hwaddr[MAC_BYTES];
    struct failover_peer *peers;
    size_t peer_count;
    bool network_up, network_current; /* the second: the leader has sent its NICs */
    bool wanted;                      /* found by the current update */

    struct failover_link link;
    int socket; /* borrowed; -1 while this member takes no part in the election */
    struct election election;
    uint8_t answerer[MAC_BYTES]; /* the other host that has answered last */
    struct subnet advertiser;    /* the own address of the other member that has advertised last */
    bool fenced;                 /* an advert has arrived since the tables were replaced */
    struct subnet predecessor;   /* gets the packets of unknown connections until `passes_until_ms`, unless that is 0 */
    int64_t passes_until_ms;
    int64_t released_ms; /* when another member took it over; 0 if never */
    struct error failure;
};

struct failover {
    pthread_mutex_t lock; /* protects the rest; taken after the lock of the host's networks */
    struct failover_address *addresses;
    size_t count;
    bool links_due; /* the thread is to read the interfaces now */
    bool resigning;
    void (*read_standing)(struct failover_standing *out);
    struct error failure; /* that concerns all addresses */
};
extern struct failover failover;

/* ---- failover.c: the lock is held ---- */
/* Makes the thread take a step, and starts it if necessary. */
void failover__wake(void);
void failover__stop_thread(void); /* without the lock */

/* ---- failover_list.c ---- */
/* Waits for the handover of an evacuated or resigning member's addresses and, if `patient`, for its
 * connections. Without the lock. */
void failover__drain(bool patient);

/* ---- failover_firewall.c: the lock is held ---- */
/* Makes the tables match the addresses, and lifts the fence of those that this member holds or is about to claim. Sets
 * `failure`. Runs nft only for a change, and after a failure only every few seconds. */
void failover__apply_firewall(int64_t now_ms);
/* Makes the next call restore tables that another program has deleted. */
void failover__verify_firewall(void);

#endif
