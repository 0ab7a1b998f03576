/* Everything that any member announces, as the database describes it. Runs inside a transaction on the leader. */
#ifndef COVEY_SERVER_SERVICES_BGP_CATALOG_H
#define COVEY_SERVER_SERVICES_BGP_CATALOG_H

#include "routers.h"

/* A network that has addresses to announce. */
struct bgp_network {
    int64_t id;
    const char *name, *project;
    const struct network_driver *driver;
    struct settings config;    /* the shared keys */
    struct settings next_hops; /* the members' bgp.*.nexthop, under keys of the form MEMBER/KEY */
};

struct bgp_announcement {
    struct subnet prefix; /* without host bits */
    const char *owner;    /* a URL */
    const struct bgp_network *network;
    uint64_t member;                /* the only member that announces it; 0 for all */
    const char *project, *instance; /* it is announced only while this instance runs; NULL for always */
};

struct bgp_catalog {
    struct bgp_router *routers;
    size_t router_count;
    struct bgp_announcement *announcements; /* ordered by prefix, which may repeat */
    size_t count;
};

/* The tables that bgp_catalog_load() reads, for a struct table_watch. */
extern const char *const bgp_catalog_tables[];

int bgp_catalog_load(struct sql *sql, struct arena *arena, struct bgp_catalog *out, struct error *err);
/* The next hop with which a member announces a prefix: "" for its own address, or NULL if there is none. */
const char *bgp_next_hop(const struct bgp_announcement *announcement, uint64_t member);

#endif
