/* Validates network ACLs and forwards. The services call it before they store one, and the agent before it generates
 * firewall rules. Pure. */
#ifndef COVEY_SERVER_MODEL_ACL_RULES_H
#define COVEY_SERVER_MODEL_ACL_RULES_H

#include "covey/v1/network_acl.pb-c.h"
#include "covey/v1/network_forward.pb-c.h"
#include "network_rules.h"
#include "proto/core/core.h"

enum { ACL_RULES_MAX = 1000, FORWARD_PORTS_MAX = 1000, ICMP_MAX = 255, ACL_ITEM_BYTES = 128 };

/* The name must be a host name, so that it cannot be mistaken for an address. */
int acl_name_check(const char *name, struct error *err);
/* Also normalizes the rules, with texts in `arena`: lists lose their blanks, and the state defaults to "enabled". */
int acl_check(Covey__V1__NetworkAcl *acl, struct arena *arena, struct error *err);
/* Also normalizes the port lists. `ipv4` and `ipv6` are the network's addresses with prefix; NULL if unknown. */
int forward_check(Covey__V1__NetworkForward *forward, const char *ipv4, const char *ipv6, struct arena *arena,
                  struct error *err);

/* The forward's target_address, or NULL. */
const char *forward_default_target(const Covey__V1__NetworkForward *forward);
/* Writes an address, a subnet or a range in nft's syntax. Returns AF_INET or AF_INET6, or 0 if it is none of these. */
int acl_subject_text(const char *item, char out[ACL_ITEM_BYTES]);
/* Parses an address as packets carry it: ::ffff:a.b.c.d is the IPv4 address. Returns 0 or -1. */
int packet_address_parse(const char *text, struct subnet *out);

#endif
