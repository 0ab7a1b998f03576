/* Long responses that stay in the wire format, because a message takes many times the memory and CPU time. */
#ifndef COVEY_RPC_PACKED_H
#define COVEY_RPC_PACKED_H

#include "rpc.h"

enum { RPC_LIST_BUFFERS_MAX = 4 }; /* in which one response may lie */

/* Returns an empty buffer for a response that may become long. It reuses the memory of a recent long response. */
struct buf rpc_list_buffer(void);
void rpc_list_buffer_free(struct buf *buffer);

struct rpc_range {
    struct buf *bytes;
    size_t offset, len;
};

/* A packed message whose parts lie in the caller's buffers, in any order. Zero-initialize it. */
struct rpc_parts {
    struct buf ranges; /* private */
};
/* Makes this range the next part of the message. Its buffer may still grow. */
void rpc_parts_add(struct rpc_parts *parts, struct rpc_range range);
void rpc_parts_free(struct rpc_parts *parts);

/* For the handler of a unary method, which returns the result: responds with the message, without copying it. Takes the
 * content of the buffers; the caller frees them and `parts`. Sets `*response` if the call came from rpc_here(). */
int rpc_finish_packed(struct rpc_call *call, struct rpc_parts *parts, ProtobufCMessage **response, struct error *err);

/* A response that has not been unpacked or validated. */
struct rpc_packed;
size_t rpc_packed_left(const struct rpc_packed *packed);
/* Returns the number of the next bytes, at most `max`, or 0 at the end. Earlier bytes may be freed. */
size_t rpc_packed_next(struct rpc_packed *packed, size_t max, const uint8_t **data);

/* `response` is valid until the function returns, and NULL after an error. */
typedef void rpc_packed_done(int status, struct rpc_packed *response, const struct error *err, void *ud);
/* Like rpc_unary_start(), but does not unpack the response. */
struct rpc_unary *rpc_unary_start_packed(struct rpc_channel *channel, const struct method *method,
                                         const ProtobufCMessage *request, const struct rpc_options *options,
                                         rpc_packed_done *done, void *ud);

/* For client.c: calls `done` with the response, which it takes and which may be NULL. */
struct grpc_byte_buffer;
void packed__deliver(rpc_packed_done *done, void *ud, int status, struct grpc_byte_buffer *response,
                     const struct error *err);

#endif
