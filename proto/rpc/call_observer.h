/* Shows the calls that this process receives from clients to an observer, such as the audit log. Calls that another
 * member has forwarded, and calls on behalf of a client's call, are observed only where the client's call arrived. */
#ifndef COVEY_RPC_CALL_OBSERVER_H
#define COVEY_RPC_CALL_OBSERVER_H

#include "rpc.h"

struct grpc_byte_buffer;

enum { CALL_OPENED = -1 }; /* a status: the first message of a bidirectional stream has arrived */

/* The hooks run on any thread, and must not block. */
struct call_observer {
    /* Whether calls of the method that end with this status are reported. */
    bool (*wants)(const struct method *method, int status);
    /* Returns a description of the request, or of a stream's first message, which the caller frees. */
    char *(*describe)(const struct method *method, const ProtobufCMessage *request);
    /* `description` is NULL if the request is missing or invalid. `response` is NULL unless `wants_response` asked for
     * it and the call has succeeded. */
    void (*report)(const struct rpc_call *call, int status, const char *description, const ProtobufCMessage *response);
    bool (*wants_response)(const struct method *method);
};

/* Call this once, before any listener opens. `observer` has static storage. */
void call_observer_set(const struct call_observer *observer);

/* For proto/rpc. The buffers stay the caller's; `response` may be NULL. */
void call_observer__first_message(struct rpc_call *call, struct grpc_byte_buffer *message);
void call_observer__finished(struct rpc_call *call, int status, struct grpc_byte_buffer *response);

#endif
