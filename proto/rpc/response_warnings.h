/* Warnings for the user who has sent a request that succeeds. They travel in the response as the repeated string field
 * RESPONSE_WARNINGS_FIELD, which no message declares. They therefore pass every member that forwards the response, and
 * clients that do not know the field ignore it. Operations have server/core/operations/warn.h. */
#ifndef COVEY_RPC_RESPONSE_WARNINGS_H
#define COVEY_RPC_RESPONSE_WARNINGS_H

#include "proto/core/core.h"

#include <protobuf-c/protobuf-c.h>

#define OPERATION_WARNINGS_KEY "operation_warnings" /* a list of texts in an operation's metadata */

enum {
    RESPONSE_WARNINGS_FIELD = 2047,
    WARNING_TEXTS_MAX = 32, /* of one request; a last text then says that there are more */
};

struct warning_texts { /* zero when empty; owns its texts */
    char **items;
    size_t count;
};

/* Adds a copy of the text, unless the list has it already. */
void warning_texts_add(struct warning_texts *list, const char *text);
/* Adds the warnings of a response that was received. `response` may be NULL. */
void warning_texts_read(struct warning_texts *list, const ProtobufCMessage *response);
void warning_texts_clear(struct warning_texts *list);

struct rpc_call;
/* Adds complete sentences to the response of a server call. A call that fails returns none. Thread: any. */
void rpc_warn(struct rpc_call *call, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Passes on the warnings of a response that was requested on behalf of `call`. `response` may be NULL. Thread: any. */
void rpc_relay_warnings(struct rpc_call *call, const ProtobufCMessage *response);

/* ---- for this directory ---- */

/* Returns `response` (NULL means an empty one), or a shallow copy in the call's arena that has the call's warnings. */
const ProtobufCMessage *response_warnings__attach(struct rpc_call *call, const ProtobufCMessage *response);

#endif
