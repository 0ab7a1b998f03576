/* See packed.h. */
#include "packed.h"

#include "rpc_private.h"
#include <stdlib.h>

int rpc_finish_packed(struct rpc_call *call, struct buf *packed, ProtobufCMessage **response, struct error *err)
{
    const size_t size = packed->len;
    char *data = buf_take(packed);
    if (size > CODEC_ANSWER_MAX) {
        free(data);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "message of %zu bytes is larger than the limit of %d", size,
                         CODEC_ANSWER_MAX);
    }
    if (call->endpoint == NULL) { /* rpc_here() */
        *response = codec_unpack_answer(call->method->output, (const uint8_t *)data, size, &call->arena, err);
        free(data);
        return *response != NULL ? STATUS_OK : (int)err->code;
    }
    grpc_slice slice = grpc_slice_new(data, size, free);
    server__finish_raw(call, grpc_raw_byte_buffer_create(&slice, 1), STATUS_OK, ERROR_IGNORED);
    grpc_slice_unref(slice);
    rpc_call_unref(call);
    return RPC_LATER;
}

struct rpc_packed {
    grpc_slice_buffer *slices; /* those after the current one */
    grpc_slice current;
    size_t offset; /* in the current slice */
};

size_t rpc_packed_left(const struct rpc_packed *packed)
{
    return packed->slices->length + GRPC_SLICE_LENGTH(packed->current) - packed->offset;
}

size_t rpc_packed_next(struct rpc_packed *packed, size_t max, const uint8_t **data)
{
    while (packed->offset == GRPC_SLICE_LENGTH(packed->current) && packed->slices->count > 0) {
        grpc_slice_unref(packed->current);
        packed->current = grpc_slice_buffer_take_first(packed->slices);
        packed->offset = 0;
    }
    const size_t left = GRPC_SLICE_LENGTH(packed->current) - packed->offset, len = left < max ? left : max;
    *data = GRPC_SLICE_START_PTR(packed->current) + packed->offset;
    packed->offset += len;
    return len;
}

void packed__deliver(rpc_packed_done *done, void *ud, int status, grpc_byte_buffer *response, const struct error *err)
{
    if (response == NULL) {
        done(status, NULL, err, ud);
        return;
    }
    /* A channel decompresses what it receives, so these are the message's bytes. */
    struct rpc_packed packed = {.slices = &response->data.raw.slice_buffer, .current = grpc_empty_slice()};
    done(status, &packed, err, ud);
    grpc_slice_unref(packed.current);
    grpc_byte_buffer_destroy(response);
}
