/* Tells which of covey's traffic another firewall of this host drops, and which commands allow that traffic. covey
 * never runs them. Any thread; results live in the arena. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FIREWALL_ADVICE_H
#define COVEY_SERVER_AGENT_NETWORK_FIREWALL_ADVICE_H

#include "foreign_firewall.h"
#include "uplinks.h"

/* What the instances on a bridge need in one address family. */
struct bridge_needs {
    bool dhcp, dns;
    bool outgoing;         /* connections to other networks */
    bool published;        /* connections to forwards and load balancers */
    bool neighbors;        /* connections among them; set this only if bridged_frames_are_filtered() */
    struct subnet gateway; /* unknown if the family is 0 */
};

/* Each port is 0 if it is not needed. */
struct firewall_needs {
    const char *address;      /* the IP address at which other hosts reach this one; NULL or "" for any */
    const char *const *peers; /* their IP addresses, if they are known */
    size_t peer_count;
    int member_port, tunnel_port;
    bool encrypted;                   /* the tunnel needs ESP */
    int session_port, discovery_port; /* of `covey cluster form` */
    bool ceph;

    const char *bridge;              /* NULL for none */
    struct bridge_needs families[2]; /* IPv4 and IPv6 */
};

struct firewall_survey { /* starts as zeros */
    struct foreign_firewall rules;
    struct uplinks uplinks;
};

/* Both texts are whole sentences, and each command is in double quotes. */
struct firewall_advice {
    const char *cause, *fix;
    const char *chain; /* "FAMILY TABLE CHAIN" of the first chain that drops something */
};

/* Runs nft, and blocks. */
int firewall_survey_read(struct firewall_survey *out, struct arena *arena, struct error *err);
/* Returns false unless some of the traffic is certainly dropped. */
bool firewall_advise(struct firewall_survey *survey, const struct firewall_needs *needs, struct firewall_advice *out,
                     struct arena *arena);
/* Does both, and returns the cause and the fix as one text. It is "" if nothing is known to be dropped. */
const char *firewall_advice_text(const struct firewall_needs *needs, struct arena *arena);

/* Whether br_netfilter shows the traffic between the ports of a bridge to the forward hook. */
bool bridged_frames_are_filtered(bool ipv6);

#endif
