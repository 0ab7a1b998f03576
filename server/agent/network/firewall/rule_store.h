/* This host's copy of the cluster's ACLs and forwards, in memory and in a file, so that they apply from the first
 * packet after a restart. A change costs what it contains, whatever else is stored. The caller serializes all calls. */
#ifndef COVEY_SERVER_AGENT_NETWORK_RULE_STORE_H
#define COVEY_SERVER_AGENT_NETWORK_RULE_STORE_H

#include "covey/internal/v1/network_rules.pb-c.h"
#include "server/model/networks/acl_rules.h"

#include <jansson.h>
#include <uthash.h>

struct rule_store;

struct stored_rule {
    char *key;                  /* an ACL's name, or a forward's listen address */
    ProtobufCMessage *message;  /* NetworkAcl or NetworkForward */
    ProtobufCMessage *balancer; /* the NetworkLoadBalancer for which a forward stands, or NULL */
    uint64_t update;            /* the last update that contained it */
    UT_hash_handle hh;
};

/* What an update has really changed. Starts as zeros; release it with rule_changes_free(). */
struct rule_changes {
    json_t *acls;               /* an object whose keys are names */
    json_t *forwards;           /* for each network, an object whose keys are listen addresses */
    json_t *udp;                /* of those addresses, the ones that passed or pass UDP, with their network or null */
    bool first_or_last_forward; /* of any network */
};

/* Loads the file, as far as it exists and is valid: the leader sends everything again after a start. */
struct rule_store *rule_store_open(const char *path);
/* Takes NULL. */
void rule_store_close(struct rule_store *store);

/* Validates and applies a change in memory. With `complete`, everything that its rules lack is deleted. */
int rule_store_update(struct rule_store *store, const Covey__Internal__V1__NetworkRulesChange *change, bool complete,
                      struct rule_changes *out, struct error *err);
void rule_changes_free(struct rule_changes *changes);
/* Makes the file match the memory, if it does not. Blocks. */
int rule_store_save(struct rule_store *store, struct error *err);

/* The results are valid until the next update, and NULL if nothing is found. */
const Covey__V1__NetworkAcl *rule_store_acl(const struct rule_store *store, const char *name);
const Covey__V1__NetworkForward *rule_store_forward(const struct rule_store *store, const char *network,
                                                    const char *listen);
const Covey__V1__NetworkLoadBalancer *rule_store_balancer(const struct rule_store *store, const char *network,
                                                          const char *listen);
/* Returns a new object with the listen addresses of all load balancers, like `forwards` of struct rule_changes. */
json_t *rule_store_list_balancers(const struct rule_store *store);
/* The first of a network's forwards; hh.next leads to the others. */
const struct stored_rule *rule_store_forwards(const struct rule_store *store, const char *network);

#endif
