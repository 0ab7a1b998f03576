/* Rules for the values that end up in the configuration of the BGP speaker. The services apply them before they store a
 * value, and the agent before it writes one. Pure. */
#ifndef COVEY_SERVER_MODEL_BGP_RULES_H
#define COVEY_SERVER_MODEL_BGP_RULES_H

#include "server/model/network_rules.h"

enum { BGP_PASSWORD_BYTES_MAX = 80 }; /* the kernel's limit for TCP-MD5 keys */

/* The error never quotes the password. */
int bgp_password_check(const char *password, struct error *err);
/* Parses the address of a peer, which must be a unicast address that is not link-local. */
int bgp_peer_address_parse(const char *text, struct subnet *out, struct error *err);

#endif
