/* Updates that change only a member's own listen addresses. A wrong address can be the reason why the cluster has no
 * quorum, so these updates need no leader, and a member accepts them before it has finished its start. */
#ifndef COVEY_SERVER_SERVICES_CONFIG_LISTEN_KEYS_H
#define COVEY_SERVER_SERVICES_CONFIG_LISTEN_KEYS_H

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

struct config_change;

/* Whether the request, of any method or NULL, is such an update, and this member can apply it already. Any thread. */
bool config_corrects_listeners(const ProtobufCMessage *request);
/* The same for a change that has been read. `present` is the visible configuration. A full update qualifies only if it
 * is `conditional` on the ETag of that configuration. */
bool server__changes_only_listeners(const struct config_change *change, const json_t *present, bool conditional);

#endif
