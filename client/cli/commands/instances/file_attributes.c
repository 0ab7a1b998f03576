/* See file_attributes.h. The API has no methods for this, so it sends requests of SFTP version 3. */
#include "client/cli/commands/instances/file_attributes.h"

#include "client/cli/commands/instances/file_mount.h"
#include "proto/rpc/data_field.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    SFTP_VERSION = 3,
    TYPE_INIT = 1,
    TYPE_SETSTAT = 9,
    TYPE_STAT = 17,
    TYPE_READLINK = 19,
    TYPE_NAME = 104,
    TYPE_ATTRS = 105,
    HAS_SIZE = 1,
    HAS_OWNER = 2,
    HAS_MODE = 4,
    /* Offsets in a packet, which begins with its length. The type is followed by the request's ID. */
    TYPE_AT = 4,
    BODY_AT = 9,
    NAME_LENGTH_AT = 13, /* of the first name, after the number of names */
    NAME_AT = 17,
    PACKET_BYTES_MAX = 64 << 10,
    PERMISSIONS = 07777,
};

static void put_number(struct buf *out, uint32_t number)
{
    const uint32_t bytes = htonl(number);
    buf_add(out, &bytes, sizeof bytes);
}

/* Returns UINT32_MAX beyond the end. */
static uint32_t number_at(const struct buf *in, size_t offset)
{
    uint32_t bytes = UINT32_MAX;
    if (offset + sizeof bytes <= in->len) {
        memcpy(&bytes, in->data + offset, sizeof bytes);
    }
    return ntohl(bytes);
}

/* Sends a request, and replaces `reply` with the whole response. */
static int exchange(struct covey_stream *stream, uint8_t type, const struct buf *body, struct buf *reply,
                    struct error *err)
{
    struct buf packet = {0};
    put_number(&packet, (uint32_t)(BODY_AT - TYPE_AT + body->len));
    buf_add(&packet, &type, 1);
    put_number(&packet, SFTP_VERSION); /* for other requests than INIT, this is their ID */
    buf_add(&packet, body->len > 0 ? body->data : "", body->len);
    ProtobufCMessage *request = data_message_new(stream->method->input), *part = NULL;
    *data_field(request) = (ProtobufCBinaryData){packet.len, (uint8_t *)packet.data};
    int status = rpc_send(stream->call, request, err);
    free(request);
    buf_free(&packet);
    buf_free(reply);
    while (status == STATUS_OK && reply->len < (uint64_t)TYPE_AT + number_at(reply, 0) &&
           reply->len < PACKET_BYTES_MAX && (status = client_stream_receive(stream, &part, err)) == STATUS_OK) {
        const ProtobufCBinaryData data = *data_field(part);
        buf_add(reply, data.len > 0 ? (const void *)data.data : "", data.len);
    }
    if (status == STATUS_OUT_OF_RANGE) {
        return client_stream_status(stream, err) != STATUS_OK
                   ? (int)err->code
                   : error_set(err, STATUS_UNAVAILABLE, "The server has ended the SFTP session");
    }
    return status;
}

/* The caller frees *stream, also after a failure. */
static int session_open(const struct cli *cli, const struct file_place *place, struct covey_stream **stream,
                        struct error *err)
{
    json_t *request = file_request(cli, place, NULL, err);
    if (request == NULL) {
        return STATUS_INVALID_ARGUMENT;
    }
    const struct sftp_target target = {place->client, file_method_name(cli, FILE_SERVE), request};
    struct buf reply = {0};
    int status = sftp_stream_open(&target, stream, err);
    if (status == STATUS_OK) {
        status = exchange(*stream, TYPE_INIT, &(struct buf){0}, &reply, err);
    }
    buf_free(&reply);
    json_decref(request);
    return status;
}

static bool describes_regular_file(const struct buf *reply)
{
    const uint32_t has = number_at(reply, BODY_AT);
    const size_t mode_at = BODY_AT + sizeof has + ((has & HAS_SIZE) != 0 ? sizeof(uint64_t) : 0) +
                           ((has & HAS_OWNER) != 0 ? 2 * sizeof(uint32_t) : 0);
    return reply->len > mode_at && reply->data[TYPE_AT] == TYPE_ATTRS && (has & HAS_MODE) != 0 &&
           S_ISREG(number_at(reply, mode_at));
}

static void put_attributes(struct buf *body, const json_t *attributes)
{
    const json_t *uid = json_object_get(attributes, "uid"), *gid = json_object_get(attributes, "gid"),
                 *mode = json_object_get(attributes, "mode");
    put_number(body, (uid != NULL || gid != NULL ? HAS_OWNER : 0) | (mode != NULL ? HAS_MODE : 0));
    if (uid != NULL || gid != NULL) { /* chown() keeps an ID that is given as -1 */
        put_number(body, uid != NULL ? (uint32_t)json_integer_value(uid) : UINT32_MAX);
        put_number(body, gid != NULL ? (uint32_t)json_integer_value(gid) : UINT32_MAX);
    }
    if (mode != NULL) {
        put_number(body, (uint32_t)json_integer_value(mode) & PERMISSIONS);
    }
}

static int change_in_session(struct covey_stream *stream, const char *path, const json_t *attributes, struct error *err)
{
    struct buf body = {0}, reply = {0};
    put_number(&body, (uint32_t)strlen(path));
    buf_puts(&body, path);
    int status = exchange(stream, TYPE_STAT, &body, &reply, err);
    if (status == STATUS_OK && describes_regular_file(&reply)) {
        put_attributes(&body, attributes);
        status = exchange(stream, TYPE_SETSTAT, &body, &reply, err);
        if (status == STATUS_OK && number_at(&reply, BODY_AT) != 0) {
            status = error_set(err, STATUS_FAILED_PRECONDITION,
                               "Failed to change the owner or permissions of \"%.200s\"", path);
        }
    }
    buf_free(&body);
    buf_free(&reply);
    return status;
}

int file_attributes_change(const struct cli *cli, const struct file_place *place, const char *path,
                           const json_t *attributes, struct error *err)
{
    struct covey_stream *stream = NULL;
    const bool changed = session_open(cli, place, &stream, err) == STATUS_OK &&
                         change_in_session(stream, path, attributes, err) == STATUS_OK;
    covey_stream_free(stream);
    return changed ? STATUS_OK : (int)err->code;
}

int file_attributes_renew_mode(const struct cli *cli, const struct file_place *place, const char *path,
                               const json_t *attributes, struct error *err)
{
    const json_int_t mode = json_integer_value(json_object_get(attributes, "mode"));
    if ((mode & (S_ISUID | S_ISGID | S_ISVTX)) == 0) {
        return STATUS_OK;
    }
    json_auto_t *only_mode = json_pack("{s:I}", "mode", mode);
    return file_attributes_change(cli, place, path, only_mode, err);
}

static int take_name(const struct buf *reply, struct buf *name, struct error *err)
{
    const uint32_t length = number_at(reply, NAME_LENGTH_AT);
    if (reply->len <= NAME_AT || reply->data[TYPE_AT] != TYPE_NAME || length == 0 || length > reply->len - NAME_AT) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The server did not return the target");
    }
    buf_free(name);
    buf_add(name, reply->data + NAME_AT, length);
    return STATUS_OK;
}

int file_link_read(const struct cli *cli, const struct file_place *place, const char *path,
                   struct covey_stream **session, struct buf *target, struct error *err)
{
    struct buf body = {0}, reply = {0};
    put_number(&body, (uint32_t)strlen(path));
    buf_puts(&body, path);
    const bool known = (*session != NULL || session_open(cli, place, session, err) == STATUS_OK) &&
                       exchange(*session, TYPE_READLINK, &body, &reply, err) == STATUS_OK &&
                       take_name(&reply, target, err) == STATUS_OK;
    if (!known) {
        covey_stream_free(*session);
        *session = NULL;
    }
    buf_free(&body);
    buf_free(&reply);
    return known ? STATUS_OK : (int)err->code;
}
