/* A member's copies of the zones. A set is immutable once it is shared, and lives while it has references, so that a
 * transfer ends with the version with which it began. Thread: any. */
#ifndef COVEY_SERVER_SERVICES_NAMESERVER_COPIES_H
#define COVEY_SERVER_SERVICES_NAMESERVER_COPIES_H

#include "covey/internal/v1/zones.pb-c.h"
#include "tsig.h"

#include <netinet/in.h>
#include <stdatomic.h>

struct zone_peer {
    bool has_address, has_key;
    struct in6_addr address; /* an IPv4 address is mapped */
    struct tsig_key key;
};

/* Shared by the sets that have the same version of a zone. */
struct zone_data {
    atomic_uint references;
    char *version;
    uint32_t serial;
    size_t soa_size, size;
    uint8_t records[]; /* the first is the SOA record */
};

struct zone_copy {
    const char *text; /* the name */
    struct dns_name name;
    struct zone_peer *peers;
    size_t peer_count;
    struct zone_data *data; /* NULL until the leader has sent it */
};

struct zone_set {
    atomic_uint references;
    struct arena arena;
    struct zone_copy *zones; /* sorted by name */
    size_t count;
};

/* Creates a set with one reference, and with these zones, but without their data. */
struct zone_set *zone_set_create(const Covey__Internal__V1__PublishedZones *list);
/* These three accept NULL. */
struct zone_set *zone_set_ref(struct zone_set *set);
void zone_set_unref(struct zone_set *set);
struct zone_copy *zone_set_find(const struct zone_set *set, const struct dns_name *name);

/* Returns NULL if the records are malformed. The result has one reference, which a zone_copy takes. */
struct zone_data *zone_data_create(const char *version, const uint8_t *records, size_t size);
struct zone_data *zone_data_ref(struct zone_data *data);
void zone_data_unref(struct zone_data *data);

#endif
