/* Translates the rules of network ACLs into OVN's match expressions. Pure.
 *
 * OVN accepts any text as a match, and ignores a rule that it cannot parse. No text of a rule is therefore copied:
 * addresses and numbers are parsed and printed again, and names are replaced by IDs. */
#ifndef COVEY_SERVER_SERVICES_OVN_MATCH_H
#define COVEY_SERVER_SERVICES_OVN_MATCH_H

#include "network.h"

/* Appends " && CONDITION" for each criterion of a rule, given as the API's JSON. The result matches only IP packets.
 * Sets *possible to false if the rule can match nothing, because it names only ACLs or peers that the network lacks.
 * The port groups of the ACLs that it names must exist; they become keys of `subjects`. INVALID_ARGUMENT for a rule
 * that is not valid. */
int ovn_match_rule(const struct logical_network *network, const json_t *rule, struct buf *out, bool *possible,
                   json_t *subjects, struct error *err);

/* The name of the port group of the NICs that use an ACL. */
const char *ovn_acl_group(const struct logical_network *network, const struct ovn_acl *acl);

#endif
