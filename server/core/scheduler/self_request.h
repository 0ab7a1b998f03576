/* The daemon's requests to its own API. They pass the same checks as a client's and reach the current leader. */
#ifndef COVEY_SERVER_SCHEDULER_SELF_REQUEST_H
#define COVEY_SERVER_SCHEDULER_SELF_REQUEST_H

#include "proto/rpc/rpc.h"
#include "server/core/base/request_key.h"

struct self_request {
    const char *service, *method;
    const ProtobufCMessage *request;
    /* The request ID is derived from this text, such as "backup ID MINUTE". Requests with the same key take effect
     * once, even if different leaders send them. A client that sends the same ID has no effect on them.
     * NULL: a new request ID. */
    const char *key;
    bool scheduled;  /* it comes from SCHEDULER_ADDRESS; results.h says which failures are then conditions */
    bool is_routine; /* instead of `scheduled`; see routine.h */
    int64_t wait_ms; /* for the end of the operation that the method returns; 0: do not wait */
};

/* Returns the request ID that is derived from a key. */
const char *self_request_id(const char *key, struct arena *arena);
/* Blocks. If the awaited operation fails, the result is FAILED_PRECONDITION with its error text. */
int self_request_send(const struct self_request *request, struct arena *arena, struct error *err);

#endif
