/* Shared by ACLs, forwards and load balancers. A row holds the API's JSON, and every member keeps a copy of all that
 * concern its bridges (server/agent/network/firewall/network_filters.c). server/services/ovn applies those of OVN
 * networks. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_RULES_H
#define COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_RULES_H

#include "server/model/networks/acl_rules.h"
#include "server/model/networks/balancer_rules.h"
#include "server/services/networks/networks.h"

enum { ACLS_MAX = 10000, FORWARDS_MAX = 10000 };

/* Convert between a message and the content of its row, which lacks the name. The results are in `arena`. `fields` ends
 * with NULL. */
char *rules_content(const ProtobufCMessage *message, const char *const *fields, struct arena *arena);
ProtobufCMessage *rules_read_content(const ProtobufCMessageDescriptor *descriptor, const char *content,
                                     struct arena *arena, struct error *err);
char *acl_content(const Covey__V1__NetworkAcl *acl, struct arena *arena);
Covey__V1__NetworkAcl *acl_read(const char *name, const char *content, struct arena *arena, struct error *err);
char *forward_content(const Covey__V1__NetworkForward *forward, struct arena *arena);
Covey__V1__NetworkForward *forward_read(const char *address, const char *content, struct arena *arena,
                                        struct error *err);
/* How the targets that name an instance are read; see named_targets.h. forward_read() keeps the names. */
enum target_form { TARGETS_NAMED, TARGETS_SUBSTITUTED, TARGETS_RESOLVED };
Covey__V1__NetworkForward *forward_read_as(const char *address, const char *content, enum target_form form,
                                           struct arena *arena, struct error *err);
Covey__V1__NetworkLoadBalancer *balancer_read(const char *address, const char *content, enum target_form form,
                                              struct arena *arena, struct error *err);
/* Checks that every ACL in a value of `security.acls`, which may be NULL, exists and can be applied in the network. */
int acls_check(struct sql *sql, const struct stored_network *network, const char *list, struct arena *arena,
               struct error *err);
/* Checks that the forwards of an OVN network are valid with this configuration. */
int forwards_check_network(struct sql *sql, int64_t network, const struct settings *config, struct error *err);
/* Returns the canonical spelling, so that an address cannot have two forwards. Other text is returned as it is. */
const char *listen_address_canonical(const char *text, struct arena *arena);

/* Each sends the current state of what has changed to all members: of an ACL and, after a rename, its `new_name`; or of
 * one forward or load balancer, or with a NULL `address` all those of the network. A member that is unreachable gets it
 * when it returns. An error means that a member could not apply what is stored. Blocks. */
int rules_send_acl(const char *name, const char *new_name, struct error *err);
int rules_send_forwards(const char *network, const char *address, struct error *err);
int rules_send_isolation(struct error *err);
/* Sends one forward or load balancer in the background, after the current transaction. Never blocks. */
void rules_forward_changed(const char *network, const char *address);
/* Waits until those have been sent, or until the time is over. */
void rules_await_changed(int64_t timeout_ms);
/* Replaces all rules of one member. Blocks. */
int rules_send_to_member(uint64_t member, struct arena *arena, struct error *err);

/* Registers the function that reads the policy for isolated projects into `arena`. Call it at startup. */
typedef int rules_isolation_reader(struct sql *sql, struct arena *arena, Covey__Internal__V1__IsolationPolicy **out,
                                   struct error *err);
void rules_register_isolation(rules_isolation_reader *read);

void acls_bind(void);
void forwards_bind(void);

#endif
