/* Finds out whether a network carries packets between this member and the others. Overlays and LANs share the rounds of
 * probes; each says which paths it has, and what silence means. See docs/design/overlay.md#probes. */
#ifndef COVEY_SERVER_AGENT_NETWORK_PATHS_H
#define COVEY_SERVER_AGENT_NETWORK_PATHS_H

#include "neighbor_frames.h"
#include "network_private.h"

enum { MISSES_TO_REAPPLY = 2, MISSES_TO_REPORT = 4 };

struct path {
    const char *network;
    uint64_t member;
    int socket;                /* for a link in another namespace; -1 in the host's */
    struct neighbor_link link; /* this member's end */
    uint8_t hwaddr[MAC_BYTES]; /* of the peer's end */
    struct subnet address;     /* for which the peer's kernel answers; only the family AF_PACKET for an echo */
    size_t mtu;
    bool answered;
};

struct path_round {
    struct arena arena;
    struct path *paths;
    size_t count;
};

/* Part of a driver's state. */
struct path_state {
    int64_t probed_ms;    /* when its paths were last probed */
    json_t *silent_peers; /* for each member's name, the rounds of probes that it has missed in a row; may be NULL */
};

/* These run on the watcher's thread, and all but the last with the lock of the networks. */
struct path_prober {
    /* Returns NULL if the network is of another kind, or has nothing to probe. */
    struct path_state *(*find_state)(const struct network *network);
    /* Calls paths__add() for each online peer, and returns the number of members that it has considered. */
    size_t (*add_paths)(struct network *network, struct path_round *round);
    /* Called after the round, when `silent_peers` is up to date. */
    void (*conclude)(struct network *network, struct path_round *round);
    void (*end_round)(struct host *host); /* may be NULL */
};
extern const struct path_prober overlay_prober, lan_prober;

void paths__add(struct path_round *round, const struct path *path);
/* Whether a peer has missed from `least` to `most` rounds. */
bool paths__has_silent_peer(const struct path_state *state, int64_t least, int64_t most);
/* Names the peers that have missed MISSES_TO_REPORT rounds, for a condition; NULL if there are none. */
const char *paths__name_silent_peers(const struct path_state *state, struct arena *arena);
/* All of them, as a condition's `peers`. */
const char *paths__list_silent_peers(const struct path_state *state, struct arena *arena);

#endif
