/* Keeps a request from a member that would ignore one of its fields (covey.v1.Field.api_level). Never blocks. */
#ifndef COVEY_SERVER_DAEMON_REQUEST_LEVEL_H
#define COVEY_SERVER_DAEMON_REQUEST_LEVEL_H

#include "proto/rpc/rpc.h"

/* Whether the member is known to understand every field that this member does. */
bool request_level_is_current(uint64_t member);
/* FAILED_PRECONDITION, naming the field and the member. `request` may be NULL. */
int request_level_check(const struct rpc_call *call, const ProtobufCMessage *request, uint64_t member,
                        struct error *err);

#endif
