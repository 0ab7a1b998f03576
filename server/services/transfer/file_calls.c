/* See file_calls.h. Reads, writes and deletes single files. */
#include "file_calls.h"

#include "proto/core/hint.h"
#include "proto/rpc/bytes.h"
#include "proto/rpc/codec.h"
#include "proto/rpc/data_field.h"
#include "proto/rpc/input_end.h"
#include "server/core/base/bytes.h"
#include "server/core/base/daemon.h"
#include "server/core/listener/gateway_socket.h"
#include <string.h>

enum { STALL_POLL_MS = 500 };

static int check_path(const char *path, struct error *err)
{
    return *path != '\0' ? STATUS_OK : error_invalid(err, "path", "Missing path argument");
}

static void emit_file_event(const struct file_call *in, const char *verb, const char *path)
{
    struct buf context = {0};
    buf_puts(&context, "{\"path\":");
    buf_json_string(&context, path);
    buf_puts(&context, "}");
    in->emit(in, verb, context.data);
    buf_free(&context);
}

/* Passes the helper's pipe to this member's gateway, if that is the caller, so that the file's bytes bypass this
 * process. A forwarded call comes from another member's gateway. */
static bool gateway_has_pipe(const struct rpc_call *call, int fd, bool writes)
{
    const char *passage = rpc_call_forwarded(call) == 0 ? rpc_metadata(call, PASSAGE_KEY) : NULL;
    return passage != NULL && gateway_socket_pass_pipe(passage, fd, writes);
}

/* ---- reading ---- */

static int send_head(struct rpc_call *call, const char *path, const struct host_file_info *info, struct error *err)
{
    Covey__V1__ExportImageResponse head = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    Covey__V1__ExportFile file = COVEY__V1__EXPORT_FILE__INIT, *files = &file;
    Covey__V1__FileAttributes attributes = COVEY__V1__FILE_ATTRIBUTES__INIT;
    Google__Protobuf__Timestamp modified = GOOGLE__PROTOBUF__TIMESTAMP__INIT;
    const char *slash = strrchr(path, '/');
    modified.seconds = info->modified_s;
    modified.nanos = (int32_t)info->modified_ns;
    attributes.type = (char *)info->type;
    attributes._uid_case = COVEY__V1__FILE_ATTRIBUTES___UID_UID;
    attributes._gid_case = COVEY__V1__FILE_ATTRIBUTES___GID_GID;
    attributes._mode_case = COVEY__V1__FILE_ATTRIBUTES___MODE_MODE;
    attributes.uid = info->uid;
    attributes.gid = info->gid;
    attributes.mode = info->mode;
    attributes.modified_at = &modified;
    file.name = (char *)(slash != NULL ? slash + 1 : path);
    file.size = info->size;
    file.attributes = &attributes;
    head.files = &files;
    head.n_files = 1;
    return rpc_send(call, &head.base, err);
}

int file_call_read(const struct file_call *in, const char *path, bool attributes_only, struct error *err)
{
    struct rpc_call *call = in->call;
    struct host_file *file = NULL;
    struct host_file_info info = {0};
    int fd = -1;
    if (check_path(path, err) != STATUS_OK ||
        host_file_read(the_daemon->host, in->files, path, attributes_only, &file, &info, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = send_head(call, path, &info, err);
    if (attributes_only) {
        host_file_end(file, ERROR_IGNORED); /* the helper fails because the content has no reader */
        return status;
    }
    if (status == STATUS_OK && (info.size <= BYTES_CHUNK_MAX || !gateway_has_pipe(call, fd, false))) {
        status = bytes_send(call, fd, info.size, 0, err);
    }
    struct error why = ERROR_INIT;
    if (host_file_end(file, &why) != STATUS_OK && (status == STATUS_OK || status == STATUS_DATA_LOSS)) {
        *err = why; /* the helper knows why bytes are missing */
        status = (int)why.code;
    }
    if (status == STATUS_OK) {
        emit_file_event(in, "retrieved", path);
    }
    return status;
}

/* ---- writing ---- */

static const char *requested_type(const Covey__V1__FileAttributes *file)
{
    if (file == NULL) {
        return "file";
    }
    if (!str_empty(file->type)) {
        return file->type;
    }
    switch (file->type_enum) {
    case COVEY__V1__FILE_TYPE__FILE_TYPE_UNSPECIFIED:
    case COVEY__V1__FILE_TYPE__FILE_TYPE_FILE:
        return "file";
    case COVEY__V1__FILE_TYPE__FILE_TYPE_DIRECTORY:
        return "directory";
    case COVEY__V1__FILE_TYPE__FILE_TYPE_SYMLINK:
        return "symlink";
    default:
        return "other";
    }
}

static int read_change(const ProtobufCMessage *request, const Covey__V1__FileAttributes *file,
                       struct host_file_change *out, struct error *err)
{
    const char *write = codec_get_string(request, "write");
    *out = (struct host_file_change){.path = codec_get_string(request, "path"),
                                     .type = requested_type(file),
                                     .write = str_empty(write) ? "overwrite" : write,
                                     .uid = file != NULL && file->_uid_case ? file->uid : -1,
                                     .gid = file != NULL && file->_gid_case ? file->gid : -1,
                                     .mode = file != NULL && file->_mode_case ? file->mode : -1};
    if (!str_eq(out->type, "file") && !str_eq(out->type, "directory") && !str_eq(out->type, "symlink")) {
        return error_invalid_choice(err, "file.type", "file directory symlink", "Bad file type: %.100s", out->type);
    }
    if (!str_eq(out->write, "overwrite") && !str_eq(out->write, "append") && !str_eq(out->write, "replace")) {
        return error_invalid_choice(err, "write", "overwrite append replace", "Bad file write mode: %.100s",
                                    out->write);
    }
    if (out->uid >= UINT32_MAX || out->gid >= UINT32_MAX) {
        const char *field = out->uid >= UINT32_MAX ? "file.uid" : "file.gid";
        return error_invalid(err, field, "%s must be at most %u", field, UINT32_MAX - 1);
    }
    return STATUS_OK;
}

static int await_content(struct rpc_call *call, struct host_file *file, struct error *err)
{
    while (!rpc_await_input(call, STALL_POLL_MS)) {
        if (host_file_check_stall(file, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    host_file_check_stall(file, ERROR_IGNORED); /* discards a notice that this message has outdated */
    return STATUS_OK;
}

/* Receives everything that the client sends, which is only the end if the gateway writes the file itself. *taken is
 * false if the helper stopped accepting data. */
static int receive_content(struct rpc_call *call, const ProtobufCMessage *first, struct host_file *file, bool *taken,
                           struct error *err)
{
    struct arena arena;
    struct input_end end = {0};
    int status = input_end_note(&end, first, err);
    arena_init(&arena);
    while (status == STATUS_OK && *taken) {
        ProtobufCMessage *message = NULL;
        ssize_t written = 0;
        arena_clear(&arena);
        status = await_content(call, file, err);
        if (status == STATUS_OK) {
            status = rpc_recv_to(call, host_file_pipe(file), &message, &written, &arena, err);
        }
        if (status == STATUS_OK) {
            status = input_end_note(&end, message, err);
        }
        const ProtobufCBinaryData part = message != NULL ? *data_field(message) : (ProtobufCBinaryData){0};
        *taken = message != NULL ? host_file_put(file, part.data, part.len) : written >= 0;
    }
    arena_clear(&arena);
    return input_end_check(&end, call, status, err);
}

int file_call_write(const struct file_call *in, ProtobufCMessage *first, const Covey__V1__FileAttributes *attributes,
                    struct error *err)
{
    struct rpc_call *call = in->call;
    const ProtobufCBinaryData data = *data_field(first);
    struct host_file_change change;
    struct host_file *file = NULL;
    if (check_path(codec_get_string(first, "path"), err) != STATUS_OK ||
        read_change(first, attributes, &change, err) != STATUS_OK ||
        host_file_write(the_daemon->host, in->files, &change, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* No move can begin to read the root from here on, but one that has already begun would miss this file. */
    if (host_file_rests(file) && in->check_stays(call, in->files.instance, err) != STATUS_OK) {
        host_file_end(file, ERROR_IGNORED);
        return (int)err->code;
    }
    bool taken = host_file_put(file, data.data, data.len);
    if (taken) {
        /* The gateway may still send the rest through the call. */
        (void)gateway_has_pipe(call, host_file_pipe(file), true);
    }
    int status = receive_content(call, first, file, &taken, err);
    taken = taken || str_eq(change.type, "directory"); /* whose content is ignored */
    /* The event travels to the leader while the helper flushes the directory. */
    const bool visible = status == STATUS_OK && taken && host_file_commit(file);
    if (visible) {
        emit_file_event(in, "pushed", change.path);
    }
    struct error why = ERROR_INIT;
    const bool is_offline = host_file_is_offline(file);
    if (host_file_end(file, &why) != STATUS_OK && status == STATUS_OK) {
        *err = why;
        return (int)why.code;
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (!taken) {
        return error_set(err, STATUS_INTERNAL, "The file could not be written completely");
    }
    if (!visible) {
        emit_file_event(in, "pushed", change.path);
    }
    return is_offline ? in->record_change(in, err) : STATUS_OK;
}

int file_call_delete(const struct file_call *in, const char *path, struct error *err)
{
    bool is_offline = false;
    if (check_path(path, err) != STATUS_OK ||
        host_file_remove(the_daemon->host, in->files, path, &is_offline, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A move might bring the file back. */
    if (in->check_stays != NULL && in->check_stays(in->call, in->files.instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    emit_file_event(in, "deleted", path);
    return is_offline ? in->record_change(in, err) : STATUS_OK;
}
