/* IP addresses of this host and of its peers. Thread: any. */
#ifndef COVEY_CLI_FORM_ADDRESSES_H
#define COVEY_CLI_FORM_ADDRESSES_H

#include "proto/core/core.h"
#include <netinet/in.h>

union ip_address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

/* An address of an interface that is up. */
struct own_address {
    union ip_address ip;
    unsigned interface, mtu;
    bool multicast;
};

/* Parses "IP", "IP:port" or "[IP]:port". `port` is the default. Returns false for names and invalid text. */
bool ip_parse(const char *text, unsigned port, union ip_address *out);
/* Like ip_parse(), but also resolves host names. */
int ip_resolve(const char *text, unsigned port, union ip_address *out, struct error *err);
/* Formats the address with this port, or without any if `port` is 0. */
char *ip_text(const union ip_address *ip, unsigned port, struct arena *arena);
unsigned ip_port(const union ip_address *ip);
void ip_set_port(union ip_address *ip, unsigned port);
socklen_t ip_size(const union ip_address *ip);
/* Ignores the ports. */
bool ip_equal(const union ip_address *a, const union ip_address *b);
bool ip_is_loopback(const union ip_address *ip);
bool ip_is_wildcard(const union ip_address *ip);

/* Lists this host's addresses, except loopback and link-local ones. */
size_t own_addresses(struct arena *arena, struct own_address **out);
/* Returns whether the address belongs to this host. `mtu` may be NULL; it is set to 0 for a loopback address. */
bool own_address_find(const union ip_address *ip, unsigned *mtu);
/* Finds the address from which this host reaches `peer`. No packet is sent. */
bool own_address_towards(const union ip_address *peer, union ip_address *out);
/* Finds the source address of the default route, or else the first address. */
bool own_address_default(union ip_address *out);

#endif
