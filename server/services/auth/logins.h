/* Logins of web browsers: covey.v1.Logins. */
#ifndef COVEY_SERVER_AUTH_LOGINS_H
#define COVEY_SERVER_AUTH_LOGINS_H

#include "proto/rpc/account.h"

void logins_bind(void);

/* On the leader; they block. *cookie is the value of a Set-Cookie header, in the call's arena. */
/* Creates an active login for an account that the provider has just confirmed. */
int logins_start(struct rpc_call *call, const struct account *account, char **cookie, struct error *err);
/* Revokes the caller's login, if it has one. */
int logins_end(struct rpc_call *call, char **cookie, struct error *err);

#endif
