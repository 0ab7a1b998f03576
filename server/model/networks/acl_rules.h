/* Validates network ACLs and forwards. The services call it before they store one, and the agent before it generates
 * firewall rules. Pure. */
#ifndef COVEY_SERVER_MODEL_ACL_RULES_H
#define COVEY_SERVER_MODEL_ACL_RULES_H

#include "covey/v1/network_acl.pb-c.h"
#include "covey/v1/network_forward.pb-c.h"
#include "proto/core/core.h"
#include "server/model/network_rules.h"

enum { ACL_RULES_MAX = 1000, FORWARD_PORTS_MAX = 1000, ICMP_MAX = 255, ACL_ITEM_BYTES = 128 };
enum { OVN_LISTEN_PORTS_MAX = 1024 }; /* of one forward or load balancer: OVN needs an entry for each port */

/* The name must be a host name, so that it cannot be mistaken for an address. */
int acl_name_check(const char *name, struct error *err);
/* Also normalizes the rules, with texts in `arena`: lists lose their blanks, and the state defaults to "enabled". */
int acl_check(Covey__V1__NetworkAcl *acl, struct arena *arena, struct error *err);
/* Also normalizes the port lists. `ipv4` and `ipv6` are the network's addresses with prefix; NULL if unknown. */
int forward_check(Covey__V1__NetworkForward *forward, const char *ipv4, const char *ipv6, struct arena *arena,
                  struct error *err);

/* The forward's target_address, or NULL. */
const char *forward_default_target(const Covey__V1__NetworkForward *forward);

/* What one item of a rule's source or destination stands for. Only OVN networks support all of them. */
enum acl_subject_kind {
    SUBJECT_INVALID,
    SUBJECT_ADDRESS,  /* an address, a subnet or a range: see acl_subject_text() */
    SUBJECT_ACL,      /* the NICs that use the ACL `name` */
    SUBJECT_INTERNAL, /* "@internal": the NICs of the network */
    SUBJECT_EXTERNAL, /* "@external": whatever is beyond the router */
    SUBJECT_PEER,     /* "@NETWORK/PEER": the other side of the peer `name` of `network` */
};
struct acl_subject {
    enum acl_subject_kind kind;
    char network[ACL_ITEM_BYTES], name[ACL_ITEM_BYTES];
};
struct acl_subject acl_subject_parse(const char *item);
/* Calls `visit` for each subject of a valid ACL that is not an address, and stops at the first error. */
int acl_each_named_subject(const Covey__V1__NetworkAcl *acl,
                           int (*visit)(const struct acl_subject *subject, void *ud, struct error *err), void *ud,
                           struct error *err);
/* Writes an address, a subnet or a range in nft's syntax. Returns AF_INET or AF_INET6, or 0 if it is none of these. */
int acl_subject_text(const char *item, char out[ACL_ITEM_BYTES]);
/* Parses an address as packets carry it: ::ffff:a.b.c.d is the IPv4 address. Returns 0 or -1. */
int packet_address_parse(const char *text, struct subnet *out);

/* ---- for load balancers too ---- */

/* A list without any item stays as it is, to be refused: an empty one would match everything. */
char *list_without_blanks(const char *list, struct arena *arena);
/* `what` names the field in the error. `empty` allows an empty list. */
int port_list_check(const char *what, const char *list, bool empty, struct error *err);
/* The target must be of this family, and within `own`, the network's address with prefix, unless that is NULL.
 * With `own`, it may also be the name of an instance (named_targets.h), which the caller must look up. */
int forward_target_check(const char *target, int family, const char *own, struct error *err);
int user_key_check(const char *key, struct error *err);
int listener_key_check(const struct key_table *table, const char *key, const char *value, struct error *err);

#endif
