/* Where calls run, and the gateway's life. Private to server/daemon. */
#ifndef COVEY_SERVER_DAEMON_ROUTE_H
#define COVEY_SERVER_DAEMON_ROUTE_H

#include "server/core/base/phase.h"

/* rpc_policy.route, .route_now, .here_now, .confirm and .admit */
int route_call(void *ud, struct rpc_call *call, const ProtobufCMessage *request, unsigned attempt, const struct error *last, struct rpc_channel **channel,
               struct error *err);
struct rpc_channel *route_now(void *ud, struct rpc_call *call);
bool here_now(void *ud, struct rpc_call *call, const ProtobufCMessage *request);
bool confirm_call(void *ud, struct rpc_call *call, void (*done)(struct rpc_call *call, bool confirmed));
int admit_call(void *ud, struct rpc_call *call, struct error *err);

/* admin.c */
void admin_bind(void);

/* gateway.c: the supervised gateway process */
int gateway_listen(struct daemon *daemon, int64_t group, struct error *err); /* opens unix.socket; before gateway_start */
int gateway_keep(void); /* another descriptor of it, which outlives gateway_stop(), file included; -1 without */
int gateway_start(struct daemon *daemon, struct error *err);
bool gateway_serves(void); /* REST is answered, or is no business of this daemon */
void gateway_unlink(void); /* removes unix.socket, so that no new client connects; before gateway_stop */
void gateway_stop(void);
void gateway_kill(void); /* at once, before this process executes itself anew */

#endif
