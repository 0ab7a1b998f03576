/* The keys under which the database remembers the writes of a call, so that a retry happens once.
 *
 * A client chooses its request IDs, so a key is derived from the ID and the caller. See docs/design/requests.md.
 * Nothing here blocks. */
#ifndef COVEY_SERVER_BASE_REQUEST_KEY_H
#define COVEY_SERVER_BASE_REQUEST_KEY_H

#include "proto/rpc/account.h"
#include "proto/rpc/rpc.h"
#include "storage/db.h"

#define OPERATION_STEP "op" /* the step that creates an operation */

enum {
    REQUEST_DIGEST_BYTES = 33, /* 128 bits in hexadecimal */
    REQUEST_KEY_BYTES = 100,
};

/* Identifies the caller, or the cluster itself for its own requests. Every member gets the same result. */
void request_caller_id(const struct rpc_call *call, char out[REQUEST_DIGEST_BYTES]);
/* Combines that with the call's request ID. */
void request_scoped_id(const struct rpc_call *call, char out[REQUEST_DIGEST_BYTES]);
/* The key of one step of the call. */
void request_key_format(const struct rpc_call *call, const char *step, char out[REQUEST_KEY_BYTES]);

#endif
