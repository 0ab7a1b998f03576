/* Shared by ACLs and forwards. A row holds the API's JSON, and every member keeps a copy of all that concern it
 * (server/agent/network/network_filters.c). */
#ifndef COVEY_SERVER_NETWORKS_RULES_H
#define COVEY_SERVER_NETWORKS_RULES_H

#include "networks.h"
#include "server/model/acl_rules.h"

enum { ACLS_MAX = 10000, FORWARDS_MAX = 10000 };

/* The tables exist once all members are upgraded. Until then, rules_need() returns UNAVAILABLE. */
int rules_known(struct sql *sql, bool *known, struct error *err);
int rules_need(struct sql *sql, struct error *err);
/* Convert between a message and the content of its row, which lacks the name. The results are in `arena`. */
char *acl_content(const Covey__V1__NetworkAcl *acl, struct arena *arena);
Covey__V1__NetworkAcl *acl_read(const char *name, const char *content, struct arena *arena, struct error *err);
char *forward_content(const Covey__V1__NetworkForward *forward, struct arena *arena);
Covey__V1__NetworkForward *forward_read(const char *address, const char *content, struct arena *arena,
                                        struct error *err);
/* Checks that every ACL in a network's `security.acls` exists. */
int acls_check(struct sql *sql, const char *project, const struct settings *config, struct error *err);

/* Sends the current rules to all members. One that is unreachable gets them when it returns. An error means that a
 * member could not apply what is stored. Blocks. */
int rules_send_to_all(struct error *err);
int rules_send_to_member(uint64_t member, struct arena *arena, struct error *err);
/* rules_send_to_all() as the `then` of a struct change_kind. */
int rules_after_commit(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response,
                       struct error *err);

void acls_bind(void);
void forwards_bind(void);

#endif
