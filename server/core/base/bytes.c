/* Sends a file as a stream of messages. Runs on the call's thread, and blocks on the file and on the client. */
#include "bytes.h"
#include "proto/rpc/bytes.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

/* The messages of every file but the first also carry the file's index. A read from a pipe may be short. */
static int send_numbered(struct rpc_call *call, int fd, size_t max, uint32_t index, size_t *sent, struct error *err)
{
    Covey__V1__ExportImageResponse part = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    uint8_t *data = xmalloc(max);
    ssize_t n = 1;
    for (*sent = 0; *sent < max && n != 0; *sent += n > 0 ? (size_t)n : 0) {
        n = read(fd, data + *sent, max - *sent);
        if (n < 0 && errno != EINTR) {
            free(data);
            return error_errno(err, errno, "Failed to read the file");
        }
    }
    part.file = index;
    part.data = (ProtobufCBinaryData){*sent, data};
    int status = rpc_send(call, &part.base, err);
    free(data);
    return status;
}

int bytes_send_name(struct rpc_call *call, const char *name, int64_t size, struct error *err)
{
    Covey__V1__ExportImageResponse head = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile file = COVEY__V1__EXPORT_FILE__INIT, *files = &file;
    file.name = (char *)name;
    file.size = size;
    head.files = &files;
    head.n_files = 1;
    return rpc_send(call, &head.base, err);
}

int bytes_send(struct rpc_call *call, int fd, int64_t size, uint32_t index, struct error *err)
{
    for (int64_t left = size; left > 0;) {
        size_t wanted = left < BYTES_CHUNK_MAX ? (size_t)left : BYTES_CHUNK_MAX, sent = 0;
        int status = index == 0 ? rpc_send_from(call, fd, wanted, &sent, err)
                                : send_numbered(call, fd, wanted, index, &sent, err);
        if (status != STATUS_OK) {
            return status;
        }
        if (sent < wanted) {
            return error_set(err, STATUS_DATA_LOSS, "The file shrank while it was being sent");
        }
        left -= (int64_t)sent;
    }
    return STATUS_OK;
}
