/* The keys of a network that can have both a value for the cluster and one for each member, which overrides it. Those
 * of network_key_member() have only the latter. Pure. */
#ifndef COVEY_SERVER_MODEL_NETWORKS_MEMBER_KEYS_H
#define COVEY_SERVER_MODEL_NETWORKS_MEMBER_KEYS_H

bool network_key_overridable(const char *key);
/* Whether a member can have its own value, for either reason. */
bool network_key_per_member(const char *key);

#endif
