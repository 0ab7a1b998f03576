/* See packed.h. */
#include "packed.h"

#include "rpc_private.h"
#include "trim.h"
#include <stdlib.h>

/* A slice's reference count orders its creation before its release on another thread. ThreadSanitizer cannot see that
 * count, because gRPC is not instrumented. */
#ifdef __SANITIZE_THREAD__
#include <sanitizer/tsan_interface.h>
#define HANDED_OVER(address) __tsan_release(address)
#define TAKEN_OVER(address) __tsan_acquire(address)
#else
#define HANDED_OVER(address) ((void)0)
#define TAKEN_OVER(address) ((void)0)
#endif

static struct rpc_range *ranges_of(const struct rpc_parts *parts, size_t *count)
{
    *count = parts->ranges.len / sizeof(struct rpc_range);
    return (struct rpc_range *)parts->ranges.data;
}

struct buf rpc_list_buffer(void)
{
    return trim__reuse_buffer();
}

void rpc_list_buffer_free(struct buf *buffer)
{
    trim__release_buffer(buffer);
}

void rpc_parts_add(struct rpc_parts *parts, struct rpc_range range)
{
    if (range.len == 0) {
        return;
    }
    covey_assert(range.offset + range.len <= range.bytes->len);
    size_t count = 0;
    struct rpc_range *ranges = ranges_of(parts, &count), *last = count > 0 ? &ranges[count - 1] : NULL;
    if (last != NULL && last->bytes == range.bytes && last->offset + last->len == range.offset) {
        last->len += range.len;
    } else {
        buf_add(&parts->ranges, &range, sizeof range);
    }
}

void rpc_parts_free(struct rpc_parts *parts)
{
    buf_free(&parts->ranges);
}

static void release_bytes(void *ud)
{
    TAKEN_OVER(ud);
    trim__release_buffer(ud);
    free(ud);
}

struct taken_buffers {
    size_t count;
    const struct buf *from[RPC_LIST_BUFFERS_MAX];
    grpc_slice slices[RPC_LIST_BUFFERS_MAX];
};

/* Returns the slice that has the buffer's content. The first call for a buffer moves the content there. */
static grpc_slice take_buffer(struct taken_buffers *taken, struct buf *buffer)
{
    for (size_t i = 0; i < taken->count; i++) {
        if (taken->from[i] == buffer) {
            return taken->slices[i];
        }
    }
    covey_assert(taken->count < RPC_LIST_BUFFERS_MAX);
    struct buf *bytes = xmalloc(sizeof *bytes);
    *bytes = *buffer;
    *buffer = (struct buf){0};
    taken->from[taken->count] = buffer;
    taken->slices[taken->count] = grpc_slice_new_with_user_data(bytes->data, bytes->len, release_bytes, bytes);
    HANDED_OVER(bytes);
    return taken->slices[taken->count++];
}

static grpc_byte_buffer *take_parts(struct rpc_parts *parts)
{
    size_t count = 0;
    const struct rpc_range *ranges = ranges_of(parts, &count);
    struct taken_buffers taken = {0};
    grpc_byte_buffer *buffer = grpc_raw_byte_buffer_create(NULL, 0);
    for (size_t i = 0; i < count; i++) {
        const grpc_slice whole = take_buffer(&taken, ranges[i].bytes);
        grpc_slice_buffer_add_indexed(&buffer->data.raw.slice_buffer,
                                      grpc_slice_sub(whole, ranges[i].offset, ranges[i].offset + ranges[i].len));
    }
    for (size_t i = 0; i < taken.count; i++) {
        grpc_slice_unref(taken.slices[i]);
    }
    return buffer;
}

int rpc_finish_packed(struct rpc_call *call, struct rpc_parts *parts, ProtobufCMessage **response, struct error *err)
{
    grpc_byte_buffer *buffer = take_parts(parts);
    const size_t size = grpc_byte_buffer_length(buffer);
    if (size > CODEC_ANSWER_MAX) {
        grpc_byte_buffer_destroy(buffer);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "message of %zu bytes is larger than the limit of %d", size,
                         CODEC_ANSWER_MAX);
    }
    if (call->endpoint == NULL) { /* rpc_here() */
        *response = rpc__unpack(call->method->output, buffer, true, &call->arena, err);
        grpc_byte_buffer_destroy(buffer);
        return *response != NULL ? STATUS_OK : (int)err->code;
    }
    server__finish_raw(call, buffer, STATUS_OK, ERROR_IGNORED);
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
    trim__after_response(grpc_byte_buffer_length(response));
    /* A channel decompresses what it receives, so these are the message's bytes. */
    struct rpc_packed packed = {.slices = &response->data.raw.slice_buffer, .current = grpc_empty_slice()};
    done(status, &packed, err, ud);
    grpc_slice_unref(packed.current);
    grpc_byte_buffer_destroy(response);
}
