/* ACLs and forwards of networks: rows whose content is JSON, as the API shows it, and which all members know (server/agent/network/network_filters.c). */
#ifndef COVEY_SERVER_NETWORKS_RULES_H
#define COVEY_SERVER_NETWORKS_RULES_H

#include "networks.h"
#include "server/agent/network/filter_rules.h"

enum { ACLS_MAX = 10000, FORWARDS_MAX = 10000 };

/* Whether all members know of them; a change is refused before (UNAVAILABLE). */
int rules_known(struct sql *sql, bool *known, struct error *err);
int rules_need(struct sql *sql, struct error *err);
/* Content of a row: message without its name, and back. `name` is what the object is called; texts in arena. */
char *acl_content(const Covey__V1__NetworkAcl *acl, struct arena *arena);
Covey__V1__NetworkAcl *acl_read(const char *name, const char *content, struct arena *arena, struct error *err);
char *forward_content(const Covey__V1__NetworkForward *forward, struct arena *arena);
Covey__V1__NetworkForward *forward_read(const char *address, const char *content, struct arena *arena,
                                        struct error *err);
/* Every ACL that a network's `security.acls` names is there. */
int acls_check(struct sql *sql, const struct settings *config, struct error *err);

/* Tells the members what there is by now; one that is away hears of it when it comes back (network_sync). An error: what is
 * stored is not in force everywhere. Blocks. */
int rules_tell_all(struct error *err);
int rules_tell(uint64_t member, struct arena *arena, struct error *err);
/* For struct change_kind: the same after a commit. */
int rules_then(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response,
               struct error *err);

extern const struct rpc_binding acl_bindings[6], forward_bindings[5];

#endif
