/* Compressed messages that a server receives. gRPC would inflate them without any limit before the caller is known, so
 * its own decompression is turned off for servers. Thread: queue threads. */
#include "rpc_private.h"

#include <zlib.h>

enum {
    INFLATE_STEP_BYTES = 64 << 10,
    INFLATE_WINDOW_BITS = MAX_WBITS + 32, /* both formats, gzip and zlib ("deflate") */
    /* Later messages of an untrusted stream carry up to 1 MiB of data. The first message's limit is checked afterwards.
     */
    INFLATE_UNTRUSTED_BYTES_MAX = 2 << 20,
};

static int inflate_slice(grpc_slice packed, size_t bytes_max, struct buf *out, struct error *err)
{
    z_stream stream = {.next_in = GRPC_SLICE_START_PTR(packed), .avail_in = (uInt)GRPC_SLICE_LENGTH(packed)};
    if (inflateInit2(&stream, INFLATE_WINDOW_BITS) != Z_OK) {
        core_oom();
    }
    int result = Z_OK;
    while (result == Z_OK && out->len <= bytes_max) {
        stream.next_out = (Bytef *)buf_grow(out, INFLATE_STEP_BYTES);
        stream.avail_out = INFLATE_STEP_BYTES;
        result = inflate(&stream, Z_NO_FLUSH);
        out->len -= stream.avail_out;
    }
    inflateEnd(&stream);
    if (out->len > bytes_max) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "the message has more than %zu bytes when it is decompressed",
                         bytes_max);
    }
    if (result != Z_STREAM_END) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the compressed message is damaged");
    }
    return STATUS_OK;
}

int server__inflate(const struct rpc_call *call, grpc_byte_buffer **buffer, struct error *err)
{
    if (*buffer == NULL || (*buffer)->data.raw.compression == GRPC_COMPRESS_NONE) {
        return STATUS_OK;
    }
    grpc_byte_buffer_reader reader;
    if (!grpc_byte_buffer_reader_init(&reader, *buffer)) {
        return error_set(err, STATUS_INTERNAL, "cannot read a compressed message");
    }
    grpc_slice packed = grpc_byte_buffer_reader_readall(&reader);
    grpc_byte_buffer_reader_destroy(&reader);
    struct buf plain = {0};
    size_t bytes_max = call->caller.class == CALLER_NONE ? INFLATE_UNTRUSTED_BYTES_MAX : CODEC_MESSAGE_MAX;
    int status = inflate_slice(packed, bytes_max, &plain, err);
    grpc_slice_unref(packed);
    if (status == STATUS_OK) {
        grpc_slice slice = grpc_slice_from_copied_buffer(plain.data, plain.len);
        grpc_byte_buffer_destroy(*buffer);
        *buffer = grpc_raw_byte_buffer_create(&slice, 1);
        grpc_slice_unref(slice);
    }
    buf_free(&plain);
    return status;
}
