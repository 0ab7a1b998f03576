/* Tells the complete input of a request stream from one that broke off. Some gRPC libraries close the stream normally
 * before they cancel the call, so a client can promise a final message instead: its first message sets `explicit_end`,
 * and its last one sets `end` (for a command, `close_stdin`). Any thread; never blocks. */
#ifndef COVEY_PROTO_RPC_INPUT_END_H
#define COVEY_PROTO_RPC_INPUT_END_H

#include "rpc.h"

struct input_end { /* starts as {0} */
    bool promised, seen;
};

/* ---- the server ---- */

/* Call this for each received message, including the first. `message` is NULL for one that rpc_recv_to() has consumed.
 * INVALID_ARGUMENT for a message after the final one. */
int input_end_note(struct input_end *end, const ProtobufCMessage *message, struct error *err);
/* Takes the status that ended the loop of receives, with its error in `err`. Returns STATUS_OK if the input is
 * complete, and CANCELLED if it broke off. */
int input_end_check(const struct input_end *end, const struct rpc_call *call, int status, struct error *err);

/* ---- the client ---- */

/* Makes the promise in a first message. Does nothing if its type has no such field. */
void input_end_promise(ProtobufCMessage *first);
/* Whether the message is a final one. */
bool input_end_is_final(const ProtobufCMessage *message);
/* Returns a final message of this type, or NULL if the type has none. The caller frees it with free(). */
ProtobufCMessage *input_end_message_new(const ProtobufCMessageDescriptor *type);

#endif
