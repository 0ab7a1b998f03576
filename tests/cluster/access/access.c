/* Calls every method of the API as every kind of caller. access.py starts the server and provides the certificates.
 *
 * covey_access ADDRESS SERVER_CERT SOCKET PROJECT MEMBER ADMIN INSIDE OUTSIDE
 *
 * The last four are certificates (BASE.crt, BASE.key): a member, an unrestricted client, a client restricted to
 * PROJECT, and one restricted to another project. Expected results come from the API definition, independently of the
 * dispatcher; `handlers` lists the methods whose handlers refuse callers. No request has an effect: the first round
 * sends malformed messages, and the second, by restricted clients only, names projects but no object. */
#include "proto/rpc/rpc_private.h"

#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    NOBODY,
    INSIDE,
    OUTSIDE,
    ADMIN,
    MEMBER,
    LOCAL,
    CALLERS,
    CALL_MS = 60000,
    STREAM_MS = 200, /* only for a stream that should be admitted, which stays open */
};

static const char *const names[] = {"nobody",           "a client of the project", "a client of another project",
                                    "an administrator", "a member of the cluster", "the local socket"};

/* Methods that the API definition admits but whose handler refuses the caller because of the request. */
static const struct {
    const char *method;
    int caller; /* of the second round */
} handlers[] = {
    {"/covey.v1.Certificates/CreateCertificate", INSIDE}, /* without a password */
    {"/covey.v1.Certificates/CreateCertificate", OUTSIDE},
    {"/covey.v1.Images/UploadImage", NOBODY}, /* without a secret */
};

static unsigned wrong, calls;

/* Cancels the call as soon as the result is known. */
static bool is_refused(struct rpc_channel *channel, const struct method *method, const ProtobufCMessage *request,
                       bool expected)
{
    static const char broken[] = {0x0a, 0x7f}; /* a field that is longer than the message */
    struct error err = ERROR_INIT;
    struct md_list metadata = {0};
    bool stays_open = !expected && (method->client_streaming || method->server_streaming);
    grpc_slice slice = grpc_slice_from_copied_buffer(broken, sizeof broken);
    grpc_byte_buffer *buffer =
        request != NULL ? rpc__pack(request, false, &err) : grpc_raw_byte_buffer_create(&slice, 1);
    struct rpc_call *call = client__open_raw(channel, method, buffer, &metadata, NULL,
                                             time_mono_ms() + (stays_open ? STREAM_MS : CALL_MS), true);
    int status = rpc_status(call, &err);
    rpc_call_unref(call);
    grpc_byte_buffer_destroy(buffer);
    grpc_slice_unref(slice);
    calls++;
    if (status == STATUS_UNAVAILABLE || (status == STATUS_DEADLINE_EXCEEDED && !stays_open) ||
        status == STATUS_UNIMPLEMENTED) { /* the method has no handler */
        printf("%s: %s\n", method->path, err.text);
        wrong++;
        return expected;
    }
    return status == STATUS_PERMISSION_DENIED && str_prefix(err.text, "not authorized");
}

static void compare(const struct method *method, int caller, bool refused, bool expected, const char *round)
{
    if (refused != expected) {
        printf("%s: %s is %s (%s)\n", method->path, names[caller], refused ? "refused" : "let in", round);
        wrong++;
    }
}

static bool may_call(const struct method *method, int caller)
{
    switch (method->access) {
    case RPC_ACCESS_ANYONE:
        return true;
    case RPC_ACCESS_AUTHENTICATED:
        return caller != NOBODY && (method->role != RPC_ROLE_PROJECT_ADMIN || caller >= ADMIN);
    case RPC_ACCESS_ADMIN:
        return caller >= ADMIN;
    case RPC_ACCESS_MEMBER:
        return caller >= MEMBER;
    default:
        return false;
    }
}

static bool by_handler(const struct method *method, int caller)
{
    for (size_t i = 0; i < countof(handlers); i++) {
        if (handlers[i].caller == caller && strcmp(handlers[i].method, method->path) == 0) {
            return true;
        }
    }
    return false;
}

/* Tries each project field of the request in turn. An empty first field means `default`. */
static void name_projects(struct rpc_channel *channel, const struct method *method, int caller, const char *project)
{
    for (size_t i = 0; i < method->project_field_count || i == 0; i++) {
        struct error err = ERROR_INIT;
        struct arena arena;
        arena_init(&arena);
        ProtobufCMessage *request = arena_alloc(&arena, method->input->sizeof_message);
        protobuf_c_message_init(method->input, request);
        for (size_t k = 0; k <= i && k < method->project_field_count; k++) {
            const char *name = k == i || caller == INSIDE ? project : "";
            if (codec_set_text(request, method->project_fields[k], name, &arena, &err) != STATUS_OK) {
                printf("%s: %s\n", method->path, err.text);
                wrong++;
            }
        }
        bool expected = (method->scope == RPC_SCOPE_PROJECT && caller == OUTSIDE) || by_handler(method, caller);
        compare(method, caller, is_refused(channel, method, request, expected), expected, "with a project");
        arena_clear(&arena);
    }
}

/* Sends one byte more than the limit, as an untrusted caller behind the gateway. */
static void send_too_much(struct rpc_channel *local, const struct method *method)
{
    struct error err = ERROR_INIT;
    struct md_list metadata = {0};
    static const char zeros[RPC_UNTRUSTED_REQUEST_BYTES_MAX + 1];
    grpc_slice slice = grpc_slice_from_static_buffer(zeros, sizeof zeros);
    grpc_byte_buffer *buffer = grpc_raw_byte_buffer_create(&slice, 1);
    covey_assert(md_add(&metadata, "covey-caller-protocol", "tls"));
    struct rpc_call *call =
        client__open_raw(local, method, buffer, &metadata, NULL, time_mono_ms() + RPC_DEADLINE_MS_DEFAULT, true);
    rpc_status(call, &err);
    if (strstr(err.text, "untrusted client may have at most") == NULL) {
        printf("%s: a large request of an untrusted client got: %s\n", method->path, err.text);
        wrong++;
    }
    rpc_call_unref(call);
    grpc_byte_buffer_destroy(buffer);
    md_free(&metadata);
}

static struct rpc_channel *connect_as(const char *address, const char *fingerprint, const char *base,
                                      struct identity *identity)
{
    char cert[512], key[512];
    struct error err = ERROR_INIT;
    snprintf(cert, sizeof cert, "%s.crt", base);
    snprintf(key, sizeof key, "%s.key", base);
    if (identity_load(cert, key, identity, &err) != STATUS_OK) {
        fprintf(stderr, "%s\n", err.text);
        exit(2);
    }
    return rpc_channel_tls(address, fingerprint, NULL, identity);
}

int main(int argc, char **argv)
{
    static struct identity identities[CALLERS];
    struct rpc_channel *channels[CALLERS];
    struct error err = ERROR_INIT;
    char fingerprint[FINGERPRINT_SIZE];
    struct buf server = {0};
    if (argc != 9) {
        fprintf(stderr, "usage: covey_access ADDRESS SERVER_CERT SOCKET PROJECT MEMBER ADMIN INSIDE OUTSIDE\n");
        return 2;
    }
    registry_init();
    rpc_init();
    if (file_read(argv[2], 1 << 20, &server, &err) != STATUS_OK ||
        cert_fingerprint(server.data, fingerprint, &err) != STATUS_OK) {
        fprintf(stderr, "%s\n", err.text);
        return 2;
    }
    channels[NOBODY] = rpc_channel_tls(argv[1], fingerprint, NULL, NULL);
    channels[LOCAL] = rpc_channel_unix(argv[3]);
    channels[MEMBER] = connect_as(argv[1], fingerprint, argv[5], &identities[MEMBER]);
    channels[ADMIN] = connect_as(argv[1], fingerprint, argv[6], &identities[ADMIN]);
    channels[INSIDE] = connect_as(argv[1], fingerprint, argv[7], &identities[INSIDE]);
    channels[OUTSIDE] = connect_as(argv[1], fingerprint, argv[8], &identities[OUTSIDE]);
    for (unsigned i = 0; i < registry_method_count(); i++) {
        const struct method *method = registry_method(i);
        /* `covey cluster form` serves Formation; daemons do not. */
        if (!str_prefix(method->service, "covey.") || str_eq(method->service, "covey.internal.v1.Formation")) {
            continue;
        }
        for (int caller = 0; caller < CALLERS; caller++) {
            bool expected = !may_call(method, caller);
            compare(method, caller, is_refused(channels[caller], method, NULL, expected), expected, "as a caller");
        }
        if (may_call(method, NOBODY)) {
            send_too_much(channels[LOCAL], method);
        }
        for (int caller = INSIDE; caller <= OUTSIDE && may_call(method, INSIDE); caller++) {
            name_projects(channels[caller], method, caller, argv[4]);
        }
    }
    for (int caller = 0; caller < CALLERS; caller++) {
        rpc_channel_unref(channels[caller]);
        identity_free(&identities[caller]);
    }
    buf_free(&server);
    rpc_shutdown();
    printf("%u calls, %u not as the contract says\n", calls, wrong);
    return wrong > 0;
}
