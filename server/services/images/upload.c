/* Image files of the member that a client talks to: receiving one, sending one. Handlers block on their own threads (the methods are long streams); the file
 * is this member's business, the record the leader's. An upload that fails before its record was asked for leaves nothing behind. */
#include "admission.h"
#include "proto/rpc/roles.h"
#include "proto/rpc/input_end.h"
#include "server/core/base/bulk_channel.h"
#include "server/agent/images/image_files.h"
#include "server/core/base/project.h"

#include "server/core/base/cluster_calls.h"
#include "server/core/base/bytes.h"
#include "server/core/base/quota.h"
#include "server/cluster/cluster.h"
#include "server/services/images/registry.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { REGISTER_WAIT_MS = 30000, REGISTER_PAUSE_MS = 200, FORWARDS_MAX = 1 };

static int locate(const char *fingerprint, Covey__Internal__V1__LocateImageResponse **out, struct arena *arena,
                  struct error *err)
{
    Covey__Internal__V1__LocateImageRequest request = COVEY__INTERNAL__V1__LOCATE_IMAGE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    request.fingerprint = (char *)fingerprint;
    int status = ask_cluster(NULL, "covey.internal.v1.Images", "LocateImage", &request.base, &response, arena, err);
    *out = (Covey__Internal__V1__LocateImageResponse *)response;
    return status;
}

/* ---- upload ---- */

static int refuse(struct error *err)
{
    return error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
}

static int use_secret(const char *secret, const char *fingerprint, bool upload, Covey__Internal__V1__UseImageSecretResponse **out, struct arena *arena,
                      struct error *err)
{
    Covey__Internal__V1__UseImageSecretRequest request = COVEY__INTERNAL__V1__USE_IMAGE_SECRET_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    request.secret = (char *)(uintptr_t)secret;
    request.fingerprint = (char *)(uintptr_t)fingerprint;
    request.upload = upload;
    const int status = ask_cluster(NULL, "covey.internal.v1.Images", "UseImageSecret", &request.base, &response, arena, err);
    *out = (Covey__Internal__V1__UseImageSecretResponse *)response;
    return status;
}

/* Who uploads by a secret decides nothing: its request has said all. Strangers need one. */
static int admit(struct rpc_call *call, Covey__V1__UploadImageHeader *header, struct error *err)
{
    Covey__Internal__V1__UseImageSecretResponse *known = NULL;
    if (str_empty(header->secret)) {
        return rpc_caller(call)->class != CALLER_NONE ? STATUS_OK : refuse(err);
    }
    if (use_secret(header->secret, header->fingerprint, true, &known, rpc_arena(call), err) != STATUS_OK) {
        return err->code;
    }
    if (!known->used || known->options == NULL) {
        return refuse(err);
    }
    const Covey__V1__CreateImageRequest *options = known->options;
    header->project = options->project;
    header->public_ = options->public_;
    header->auto_update = false;
    header->expires_at = options->expires_at;
    header->profiles = options->profiles != NULL ? options->profiles : header->profiles;
    header->aliases = options->aliases;
    header->n_aliases = options->n_aliases;
    header->properties = arena_alloc(rpc_arena(call), (options->n_properties + 1) * sizeof *header->properties);
    header->n_properties = 0;
    for (size_t i = 0; i < options->n_properties; i++) {
        Covey__V1__UploadImageHeader__PropertiesEntry *entry = arena_alloc(rpc_arena(call), sizeof *entry);
        covey__v1__upload_image_header__properties_entry__init(entry);
        entry->key = options->properties[i]->key;
        entry->value = options->properties[i]->value;
        header->properties[header->n_properties++] = entry;
    }
    return STATUS_OK;
}

static int check_header(struct rpc_call *call, const Covey__V1__UploadImageHeader *header, int64_t *expires_ns,
                        int64_t *bytes_left, struct error *err)
{
    Covey__Internal__V1__CheckUploadRequest request = COVEY__INTERNAL__V1__CHECK_UPLOAD_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    const struct rpc_call *behalf = str_empty(header->secret) ? call : NULL; /* a secret's creator was checked */
    request.project = (char *)project_or_default(header->project);
    const struct image_admission admission = {.filename = header->filename,
                                              .properties = (const void *)header->properties,
                                              .property_count = header->n_properties,
                                              .aliases = header->aliases,
                                              .alias_count = header->n_aliases,
                                              .profile_count = header->profiles != NULL ? header->profiles->n_values : 0,
                                              .expires_at = header->expires_at};
    if (image_admit_values(&admission, err) != STATUS_OK ||
        image_expiry_read(header->expires_at, expires_ns, err) != STATUS_OK ||
        ask_cluster(behalf, "covey.internal.v1.Images", "CheckUpload", &request.base, &response, rpc_arena(call), err) !=
            STATUS_OK) {
        return err->code;
    }
    const Covey__Internal__V1__CheckUploadResponse *answer = (const Covey__Internal__V1__CheckUploadResponse *)response;
    *bytes_left = answer->limited ? answer->bytes_left : QUOTA_NONE;
    return STATUS_OK;
}

/* All chunks into the file; consumes the upload. What exceeds `bytes_left` is read but not stored, so that a client
 * that reads the answer only after sending everything sees the reason. */
static int receive(struct rpc_call *call, const ProtobufCMessage *first, int64_t bytes_left,
                   struct host_image_info *info, struct error *err)
{
    const Covey__V1__UploadImageHeader *header = ((const Covey__V1__UploadImageRequest *)first)->header;
    struct input_end end = {0};
    if (input_end_note(&end, first, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct host_image_upload *upload = NULL;
    struct error too_large = ERROR_INIT;
    int64_t size = 0;
    struct arena arena;
    int status = host_image_begin(the_daemon->host, header->split, &upload, err);
    arena_init(&arena);
    while (status == STATUS_OK) {
        ProtobufCMessage *message = NULL;
        status = rpc_recv(call, &message, &arena, err);
        if (status == STATUS_OK) {
            status = input_end_note(&end, message, err);
        }
        if (status != STATUS_OK) {
            break;
        }
        const Covey__V1__UploadImageRequest *chunk = (const Covey__V1__UploadImageRequest *)message;
        size += (int64_t)chunk->data.len;
        if (chunk->header != NULL) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "Only the first message of an upload may have a header");
        } else if (chunk->data.len > IMAGE_CHUNK_BYTES_MAX) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The data of an upload message must be at most %d bytes", IMAGE_CHUNK_BYTES_MAX);
        } else if (chunk->data.len > 0 && image_check_fits(size, bytes_left, &too_large) == STATUS_OK) {
            status = host_image_write(upload, chunk->rootfs ? HOST_IMAGE_ROOTFS : HOST_IMAGE_METADATA, chunk->data.data,
                                      chunk->data.len, err);
        }
        arena_clear(&arena);
    }
    arena_clear(&arena);
    status = input_end_check(&end, call, status, err);
    if (status != STATUS_OK) {
        if (upload != NULL) {
            host_image_abort(upload);
        }
        return status;
    }
    if (too_large.code != STATUS_OK) {
        host_image_abort(upload);
        *err = too_large;
        return err->code;
    }
    return host_image_finish(upload, header->fingerprint, info, err);
}

static bool header_has(const Covey__V1__UploadImageHeader *header, const char *key)
{
    for (size_t i = 0; i < header->n_properties; i++) {
        if (strcmp(header->properties[i]->key, key) == 0) {
            return true;
        }
    }
    return false;
}

static Covey__Internal__V1__RegisterImageRequest__PropertiesEntry *property(struct arena *arena, const char *key,
                                                                            const char *value)
{
    Covey__Internal__V1__RegisterImageRequest__PropertiesEntry *entry = arena_alloc(arena, sizeof *entry);
    covey__internal__v1__register_image_request__properties_entry__init(entry);
    entry->key = arena_strdup(arena, key);
    entry->value = arena_strdup(arena, value);
    return entry;
}

static int build_request(struct rpc_call *call, const Covey__V1__UploadImageHeader *header,
                         const struct host_image_info *info, int64_t expires_ns,
                         Covey__Internal__V1__RegisterImageRequest *out, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    covey__internal__v1__register_image_request__init(out);
    if (image_expiry(info->creation_date, &out->created_at, err) != STATUS_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "creation_date of metadata.yaml must be between the years 1970 and 9999");
    }
    if (header->expires_at == NULL && image_expiry(info->expiry_date, &expires_ns, err) != STATUS_OK) {
        return err->code;
    }
    out->project = (char *)project_or_default(header->project);
    out->member = daemon_id(the_daemon);
    out->fingerprint = arena_strdup(arena, info->fingerprint);
    out->size = info->size;
    out->type = (char *)instance_type_name(info->machine ? INSTANCE_TYPE_MACHINE : INSTANCE_TYPE_CONTAINER);
    out->architecture = arena_strdup(arena, info->architecture);
    out->filename = arena_strdup(arena, str_empty(header->filename) ? info->filename : header->filename);
    out->public_ = header->public_;
    out->auto_update = header->auto_update;
    out->expires_at = expires_ns;
    out->profiles = header->profiles;
    if (!str_empty(header->secret)) {
        char secret[65];
        random_hex(secret, 32);
        out->secret = arena_strdup(arena, secret);
    }
    out->aliases = header->aliases;
    out->n_aliases = header->n_aliases;
    out->properties = arena_alloc(arena, (info->property_count + header->n_properties + 1) * sizeof *out->properties);
    for (size_t i = 0; i < info->property_count; i++) {
        if (!header_has(header, info->properties[i].key)) {
            out->properties[out->n_properties++] = property(arena, info->properties[i].key, info->properties[i].value);
        }
    }
    for (size_t i = 0; i < header->n_properties; i++) {
        out->properties[out->n_properties++] =
            property(arena, header->properties[i]->key, header->properties[i]->value);
    }
    return STATUS_OK;
}

/* Once, whoever leads: here directly, so that the operation knows its requestor, elsewhere on behalf of the call. Repeated with the same request id. */
static int register_once(struct rpc_call *call, const Covey__Internal__V1__RegisterImageRequest *request,
                         Covey__V1__Operation **out, struct error *err)
{
    if (daemon_leads(the_daemon)) {
        return image_register(call, request, out, err);
    }
    uint64_t leader = daemon_leader_id(the_daemon);
    leader = leader != 0 ? leader : attach_known_leader();
    if (leader == 0 || leader == daemon_id(the_daemon)) {
        return error_because(err, CAUSE_NO_LEADER, STATUS_UNAVAILABLE, "no available leader: the database has no majority of its voters");
    }
    struct rpc_channel *channel = member_channel(the_daemon, leader, err);
    if (channel == NULL) {
        return err->code;
    }
    ProtobufCMessage *response = NULL;
    struct rpc_options options = {.timeout_ms = ASK_MS, .on_behalf_of = call, .request_id = rpc_request_id(call)};
    int status = rpc_unary(channel, "covey.internal.v1.Images", "RegisterImage", &request->base, &response,
                           rpc_arena(call), &options, err);
    rpc_channel_unref(channel);
    *out = (Covey__V1__Operation *)response;
    return status;
}

static int register_image(struct rpc_call *call, const Covey__Internal__V1__RegisterImageRequest *request,
                          Covey__V1__Operation **out, struct error *err)
{
    int64_t end = time_mono_ms() + REGISTER_WAIT_MS;
    for (;;) {
        int status = register_once(call, request, out, err);
        bool again = status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN;
        if (!again || rpc_call_cancelled(call) || time_mono_ms() >= end) {
            return status;
        }
        usleep(REGISTER_PAUSE_MS * 1000); /* bounded by `end`; a new leader is being found */
    }
}

/* The record was refused: the file goes unless some project has it. When that cannot be learnt it stays; a later upload of the same image uses it. */
static void drop(const char *fingerprint)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    Covey__Internal__V1__LocateImageResponse *known = NULL;
    arena_init(&arena);
    int status = locate(fingerprint, &known, &arena, &err);
    if (status == STATUS_OK && known->records == 0) {
        status = host_image_delete(the_daemon->host, fingerprint, &err);
    }
    arena_clear(&arena);
    if (status != STATUS_OK) {
        log_warn("image.orphan", "fingerprint=%.12s error=\"%s\"", fingerprint, err.text);
    }
}

int upload_image(struct rpc_call *call, const Covey__V1__UploadImageRequest *unused, Covey__V1__Operation **response,
                        struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    int64_t expires_ns = 0, bytes_left = QUOTA_NONE;
    int status = rpc_recv(call, &first, rpc_arena(call), err);
    Covey__V1__UploadImageHeader *header =
        status == STATUS_OK ? ((const Covey__V1__UploadImageRequest *)first)->header : NULL;
    if (header == NULL) {
        return status == STATUS_OK || status == STATUS_OUT_OF_RANGE
                   ? error_set(err, STATUS_INVALID_ARGUMENT, "The first message of an upload must have the header")
                   : status;
    }
    if (((const Covey__V1__UploadImageRequest *)first)->data.len > 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The first message of an upload must not have data");
    }
    struct host_image_info info = {0};
    status = admit(call, header, err);
    status = status == STATUS_OK ? check_header(call, header, &expires_ns, &bytes_left, err) : status;
    status = status == STATUS_OK ? receive(call, first, bytes_left, &info, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    Covey__Internal__V1__RegisterImageRequest request;
    status = build_request(call, header, &info, expires_ns, &request, err);
    status = status == STATUS_OK ? register_image(call, &request, response, err) : status;
    if (status != STATUS_OK && status != STATUS_UNKNOWN && status != STATUS_DEADLINE_EXCEEDED) {
        drop(info.fingerprint);
    }
    host_image_info_free(&info);
    return status;
}

/* ---- export ---- */

static int send_files(struct rpc_call *call, const char *fingerprint, struct error *err)
{
    int fd[2];
    int64_t size[2];
    struct host_image_info info = {0};
    if (host_image_open(the_daemon->host, fingerprint, fd, size, err) != STATUS_OK) {
        return err->code;
    }
    int status = host_image_read_info(the_daemon->host, fingerprint, &info, err);
    if (status == STATUS_OK) {
        struct arena *arena = rpc_arena(call);
        Covey__V1__ExportImageResponse head = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
        Covey__V1__ExportFile files[2] = {COVEY__V1__EXPORT_FILE__INIT, COVEY__V1__EXPORT_FILE__INIT},
                              *list[2] = {&files[0], &files[1]};
        bool split = fd[1] >= 0, named = str_prefix(info.filename, "meta-");
        files[0].name = split && !named ? arena_printf(arena, "meta-%s", info.filename) : info.filename;
        files[0].size = size[0];
        files[1].name = info.rootfs_filename;
        files[1].size = size[1];
        head.files = list;
        head.n_files = split ? 2 : 1;
        status = rpc_send(call, &head.base, err);
    }
    for (uint32_t file = 0; file < 2 && fd[file] >= 0 && status == STATUS_OK; file++) {
        status = bytes_send(call, fd[file], size[file], file, err);
    }
    host_image_info_free(&info);
    for (int i = 0; i < 2; i++) {
        if (fd[i] >= 0) {
            close(fd[i]);
        }
    }
    return status;
}

/* To a member that has the file; that one checks again and names the files. */
static int forward(struct rpc_call *call, const char *fingerprint, struct error *err)
{
    const char *text = rpc_metadata(call, "covey-forwarded");
    int64_t forwarded = 0;
    if (text != NULL && (parse_i64(text, 0, INT32_MAX, &forwarded) != 0 || forwarded >= FORWARDS_MAX)) {
        return error_set(err, STATUS_UNAVAILABLE,
                         "Image not available on any online node"); /* recorded here, but not on the disk */
    }
    Covey__Internal__V1__LocateImageResponse *known = NULL;
    int status = locate(fingerprint, &known, rpc_arena(call), err);
    for (size_t i = 0; status == STATUS_OK && i < known->n_members; i++) {
        struct rpc_channel *channel =
            known->members[i] != daemon_id(the_daemon) ? member_bulk_channel(the_daemon, known->members[i], err) : NULL;
        if (channel != NULL) {
            status = rpc_forward(call, channel, err);
            rpc_channel_unref(channel);
            return status;
        }
    }
    return status == STATUS_OK ? error_set(err, STATUS_UNAVAILABLE, "Image not available on any online node") : status;
}

int export_image(struct rpc_call *call, const Covey__V1__ExportImageRequest *request, Covey__V1__ExportImageResponse **response,
                        struct error *err, void *ud)
{
    Covey__V1__GetImageRequest get = COVEY__V1__GET_IMAGE_REQUEST__INIT;
    ProtobufCMessage *image = NULL;
    get.fingerprint = request->fingerprint;
    get.project = request->project;
    get.secret = request->secret;
    const bool first = *rpc_call_passed_by(call) == '\0'; /* else the member that was asked has judged the caller, and used the secret */
    int status = ask_cluster(first ? call : NULL, "covey.v1.Images", "GetImage", &get.base, &image, rpc_arena(call), err);
    if (status != STATUS_OK) {
        return status;
    }
    const Covey__V1__Image *found = (const Covey__V1__Image *)image;
    const char *fingerprint = found->fingerprint;
    if (first && !found->public_ && str_empty(request->secret) && /* a viewer finds the image too */
        rpc_require_role(rpc_caller(call), project_or_default(request->project), RPC_ROLE_OPERATOR, err) != STATUS_OK) {
        return err->code;
    }
    if (found->needs_credentials) {
        return image_refuse_private(err);
    }
    if (!str_empty(request->secret) && first) {
        Covey__Internal__V1__UseImageSecretResponse *known = NULL;
        status = use_secret(request->secret, fingerprint, false, &known, rpc_arena(call), err);
        if (status == STATUS_OK && !known->used && !found->public_ && !rpc_sees(rpc_caller(call), project_or_default(request->project))) {
            status = error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found");
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return host_image_has(the_daemon->host, fingerprint) ? send_files(call, fingerprint, err)
                                                         : forward(call, fingerprint, err);
}
