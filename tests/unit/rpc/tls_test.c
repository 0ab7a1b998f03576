/* TLS: who is who by certificate, pinning, rotation, claims that must not be believed, reflection. */
#include "proto/rpc/hold.h"
#include "world.h"
#include <arpa/inet.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include "covey/internal/v1/admin.pb-c.h"
#include "covey/internal/v1/membership.pb-c.h"
#include "grpc/reflection.pb-c.h"
#include "google/protobuf/descriptor.pb-c.h"

static int who_leads(struct rpc_channel *channel, const struct rpc_options *options, struct error *err)
{
    ProtobufCMessage *response;
    struct arena arena;
    arena_init(&arena);
    int rc = rpc_unary(channel, "covey.internal.v1.Membership", "WhoLeads", NULL, &response, &arena, options, err);
    arena_clear(&arena);
    return rc;
}

static void trusted_certificate_is_its_class(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *channel = world_tls(&w.client_id);
    OK(get(channel, "x", NULL, NULL, &err));
    assert_int_equal(w.seen.class, CALLER_CLIENT);
    assert_true(w.seen.restricted);
    assert_string_equal(w.seen.projects[1], "c%d");
    assert_string_equal(w.seen.fingerprint, w.client_id.fingerprint);
    assert_string_equal(w.seen.username, w.client_id.fingerprint);
    assert_string_equal(w.seen.protocol, "tls");
    assert_memory_equal(w.seen.address, "127.0.0.1:", 10);
    char fingerprint[FINGERPRINT_SIZE];
    OK(cert_fingerprint(w.seen_cert, fingerprint, &err));
    assert_string_equal(fingerprint, w.client_id.fingerprint);
    char *pem = rpc_channel_server_cert(channel);
    OK(cert_fingerprint(pem, fingerprint, &err));
    assert_string_equal(fingerprint, w.server_id.fingerprint);
    free(pem);
    rpc_channel_unref(channel);

    channel = world_tls(&w.member_id);
    OK(get(channel, "x", NULL, NULL, &err));
    assert_int_equal(w.seen.class, CALLER_MEMBER);
    assert_string_equal(w.seen.protocol, "cluster");
    rpc_channel_unref(channel);
}

static void untrusted_and_missing_certificates_are_nobody(void **state)
{
    struct error err = ERROR_INIT;
    const struct identity *identities[] = {&w.stranger_id, NULL};
    for (int i = 0; i < 2; i++) {
        struct rpc_channel *channel = world_tls(identities[i]);
        assert_int_equal(get(channel, "x", NULL, NULL, &err), STATUS_PERMISSION_DENIED);
        assert_string_equal(err.text, "not authorized");
        ProtobufCMessage *response;
        struct arena arena;
        arena_init(&arena); /* open to anyone */
        OK(rpc_unary(channel, "grpc.health.v1.Health", "Check", NULL, &response, &arena, NULL, &err));
        arena_clear(&arena);
        rpc_channel_unref(channel);
    }
}

static void claims_of_clients_are_not_heard(void **state)
{
    struct error err = ERROR_INIT;
    const char *const claims[] = {"covey-caller-class", "local", "covey-caller-protocol", "unix", "covey-caller-user", "root", "covey-forwarded", "2", NULL};
    struct rpc_options options = {.metadata = claims};
    struct rpc_channel *channel = world_tls(&w.client_id);
    OK(get(channel, "x", &options, NULL, &err));
    assert_int_equal(w.seen.class, CALLER_CLIENT);
    assert_string_equal(w.seen.username, w.client_id.fingerprint);
    rpc_channel_unref(channel);
    channel = world_tls(NULL);
    assert_int_equal(get(channel, "x", &options, NULL, &err), STATUS_PERMISSION_DENIED);
    assert_true(err.not_leader); /* who passes calls on may have been removed: it asks again */
    rpc_channel_unref(channel);
    channel = world_tls(&w.member_id);
    OK(get(channel, "x", &options, NULL, &err)); /* a member may */
    assert_int_equal(w.seen.class, CALLER_LOCAL_ADMIN);
    assert_string_equal(w.seen.username, "root");
    rpc_channel_unref(channel);
}

/* The column of the method table, by caller: STATUS_UNIMPLEMENTED means that the call got past it. */
static void access_column(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *client = world_tls(&w.client_id), *member = world_tls(&w.member_id), *nobody = world_tls(NULL);
    const char *const gateway[] = {"covey-caller-protocol", "unix", NULL};
    struct rpc_options as_gateway = {.metadata = gateway};

    assert_int_equal(who_leads(member, NULL, &err), STATUS_UNIMPLEMENTED);
    assert_int_equal(who_leads(client, NULL, &err), STATUS_PERMISSION_DENIED);
    assert_int_equal(who_leads(nobody, NULL, &err), STATUS_PERMISSION_DENIED);
    assert_int_equal(who_leads(w.to_local, NULL, &err), STATUS_UNIMPLEMENTED); /* the daemon itself */
    assert_int_equal(who_leads(w.to_local, &as_gateway, &err), STATUS_PERMISSION_DENIED);

    ProtobufCMessage *response;
    struct arena arena;
    arena_init(&arena); /* ACCESS_ADMIN; the client is restricted */
    assert_int_equal(rpc_unary(client, "covey.internal.v1.Admin", "Ready", NULL, &response, &arena, NULL, &err), STATUS_PERMISSION_DENIED);
    assert_int_equal(rpc_unary(member, "covey.internal.v1.Admin", "Ready", NULL, &response, &arena, NULL, &err), STATUS_UNIMPLEMENTED);
    assert_int_equal(rpc_unary(w.to_local, "covey.internal.v1.Admin", "Ready", NULL, &response, &arena, NULL, &err), STATUS_UNIMPLEMENTED);
    arena_clear(&arena);
    rpc_channel_unref(client);
    rpc_channel_unref(member);
    rpc_channel_unref(nobody);
}

static int get_in_project(struct rpc_channel *channel, const char *project)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    ProtobufCMessage *response = NULL;
    Covey__V1__GetProfileRequest request = COVEY__V1__GET_PROFILE_REQUEST__INIT;
    request.name = "x";
    request.project = (char *)project;
    arena_init(&arena);
    int status = rpc_unary(channel, "covey.v1.Profiles", "GetProfile", &request.base, &response, &arena, NULL, &err);
    arena_clear(&arena);
    return status;
}

static int upload_to_project(struct rpc_channel *channel, const char *project)
{
    struct error err = ERROR_INIT;
    Covey__V1__UploadImageHeader header = COVEY__V1__UPLOAD_IMAGE_HEADER__INIT;
    Covey__V1__UploadImageRequest first = COVEY__V1__UPLOAD_IMAGE_REQUEST__INIT;
    header.project = (char *)project;
    first.header = &header;
    struct rpc_call *call = rpc_open(channel, "covey.v1.Images", "UploadImage", NULL, NULL, &err);
    assert_non_null(call);
    rpc_send(call, &first.base, &err);
    rpc_half_close(call);
    int status = rpc_status(call, &err);
    rpc_call_unref(call);
    return status;
}

/* No handler needs to look: the dispatcher refuses projects of others, by whatever field the contract names them. */
static void restricted_to_projects(void **state)
{
    struct rpc_channel *client = world_tls(&w.client_id), *member = world_tls(&w.member_id);
    assert_int_equal(get_in_project(client, "a,b"), STATUS_OK);
    assert_int_equal(get_in_project(client, ""), STATUS_OK); /* default */
    assert_int_equal(get_in_project(client, "a"), STATUS_PERMISSION_DENIED);
    assert_int_equal(get_in_project(member, "a"), STATUS_OK);
    assert_int_equal(upload_to_project(client, "c%d"), STATUS_OK);
    assert_int_equal(upload_to_project(client, "c"), STATUS_PERMISSION_DENIED);
    assert_int_equal(upload_to_project(member, "c"), STATUS_OK);
    rpc_channel_unref(client);
    rpc_channel_unref(member);
}

static bool accepts(void *ud, const char *fingerprint)
{
    return strcmp(atomic_load((const char *_Atomic *)ud), fingerprint) == 0;
}

/* A peer's certificate is asked for at every handshake; errors of its connection name it. */
static void peer_is_asked_for_and_named(void **state)
{
    struct error err = ERROR_INIT;
    char address[64];
    static const char *_Atomic good;
    atomic_store(&good, w.second_id.fingerprint);
    snprintf(address, sizeof(address), "127.0.0.1:%d", rpc_server_port(w.tls));
    struct rpc_channel *channel = rpc_channel_peer(address, "cluster member node2", accepts, (void *)&good, &w.member_id);
    assert_int_equal(get(channel, "x", NULL, NULL, &err), STATUS_UNAVAILABLE);
    char *text = xasprintf("failed to connect to cluster member node2 at %s: the server's certificate has fingerprint %s, not the pinned one", address,
        w.server_id.fingerprint);
    assert_string_equal(err.text, text);
    free(text);
    atomic_store(&good, w.server_id.fingerprint);
    WAIT_FOR(get(channel, "x", NULL, NULL, &err) == STATUS_OK); /* the same channel */
    rpc_channel_unref(channel);
    channel = rpc_channel_peer("127.0.0.1:1", "cluster member node3", accepts, (void *)&good, &w.member_id);
    assert_int_equal(get(channel, "x", NULL, NULL, &err), STATUS_UNAVAILABLE);
    assert_string_equal(err.text, "failed to connect to cluster member node3 at 127.0.0.1:1: Connection refused");
    rpc_channel_unref(channel);
    channel = rpc_channel_peer("no..name:1", "cluster member node4", accepts, (void *)&good, &w.member_id);
    assert_int_equal(get(channel, "x", NULL, NULL, &err), STATUS_UNAVAILABLE);
    assert_string_equal(err.text, "failed to connect to cluster member node4 at no..name:1: its name cannot be resolved");
    rpc_channel_unref(channel);
}

static void wrong_pin_is_refused(void **state)
{
    struct error err = ERROR_INIT;
    char address[64];
    snprintf(address, sizeof(address), "127.0.0.1:%d", rpc_server_port(w.tls));
    struct rpc_channel *channel = rpc_channel_tls(address, w.second_id.fingerprint, NULL, &w.member_id);
    assert_int_equal(get(channel, "x", NULL, NULL, &err), STATUS_UNAVAILABLE);
    char *pem = rpc_channel_server_cert(channel);
    char fingerprint[FINGERPRINT_SIZE];
    OK(cert_fingerprint(pem, fingerprint, &err)); /* what it saw can be looked at */
    assert_string_equal(fingerprint, w.server_id.fingerprint);
    free(pem);
    rpc_channel_unref(channel);
    channel = rpc_channel_tls(address, w.second_id.fingerprint, w.server_id.fingerprint, &w.member_id);
    OK(get(channel, "x", NULL, NULL, &err));
    rpc_channel_unref(channel);
    channel = rpc_channel_tls(address, "", NULL, NULL); /* to learn the fingerprint */
    assert_null(rpc_channel_server_cert(channel));
    assert_int_equal(get(channel, "x", NULL, NULL, &err), STATUS_PERMISSION_DENIED);
    pem = rpc_channel_server_cert(channel);
    assert_non_null(pem);
    free(pem);
    rpc_channel_unref(channel);
}

static void identity_rotates_for_new_connections(void **state)
{
    struct error err = ERROR_INIT;
    char address[64];
    struct rpc_server *server = rpc_server_listen_tls("127.0.0.1:0", &w.server_id, &err);
    assert_non_null(server);
    snprintf(address, sizeof(address), "127.0.0.1:%d", rpc_server_port(server));
    assert_null(rpc_server_listen_tls(address, &w.server_id, &err)); /* in use */
    assert_int_equal(err.code, STATUS_UNAVAILABLE);
    struct rpc_channel *old = rpc_channel_tls(address, w.server_id.fingerprint, NULL, &w.member_id);
    OK(get(old, "x", NULL, NULL, &err));
    rpc_server_set_identity(server, &w.second_id);
    OK(get(old, "x", NULL, NULL, &err));
    struct rpc_channel *fresh = rpc_channel_tls(address, w.second_id.fingerprint, NULL, &w.member_id);
    OK(get(fresh, "x", NULL, NULL, &err));
    struct rpc_channel *late = rpc_channel_tls(address, w.server_id.fingerprint, NULL, &w.member_id);
    assert_int_equal(get(late, "x", NULL, NULL, &err), STATUS_UNAVAILABLE);
    rpc_channel_unref(old);
    rpc_channel_unref(fresh);
    rpc_channel_unref(late);
    rpc_server_destroy(server, 0);
}

static void reflection_answers_as(const char *service)
{
    typedef Grpc__Reflection__V1alpha__ServerReflectionRequest request_t;
    typedef Grpc__Reflection__V1alpha__ServerReflectionResponse response_t;
    struct error err = ERROR_INIT;
    ProtobufCMessage *message;
    struct arena arena;
    struct rpc_channel *stranger = world_tls(NULL), *channel = world_tls(&w.client_id);
    struct rpc_call *call = rpc_open(stranger, service, "ServerReflectionInfo", NULL, NULL, &err);
    assert_int_equal(rpc_status(call, &err), STATUS_PERMISSION_DENIED);
    rpc_call_unref(call);
    rpc_channel_unref(stranger);
    call = rpc_open(channel, service, "ServerReflectionInfo", NULL, NULL, &err);
    request_t request = GRPC__REFLECTION__V1ALPHA__SERVER_REFLECTION_REQUEST__INIT;
    arena_init(&arena);
    request.message_request_case = GRPC__REFLECTION__V1ALPHA__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_LIST_SERVICES;
    request.list_services = "";
    OK(rpc_send(call, &request.base, &err));
    OK(rpc_recv(call, &message, &arena, &err));
    response_t *response = (response_t *)message;
    bool found = false;
    for (size_t i = 0; i < response->list_services_response->n_service; i++) {
        const char *name = response->list_services_response->service[i]->name;
        found = found || strcmp(name, "covey.v1.Profiles") == 0;
        assert_true(str_prefix(name, "covey.v1.") || str_prefix(name, "grpc."));
    }
    assert_true(found);

    request.message_request_case = GRPC__REFLECTION__V1ALPHA__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_FILE_CONTAINING_SYMBOL;
    request.file_containing_symbol = "covey.v1.Profiles";
    OK(rpc_send(call, &request.base, &err));
    OK(rpc_recv(call, &message, &arena, &err));
    response = (response_t *)message;
    assert_true(response->file_descriptor_response->n_file_descriptor_proto > 1);
    ProtobufCBinaryData *file = &response->file_descriptor_response->file_descriptor_proto[0];
    Google__Protobuf__FileDescriptorProto *parsed = google__protobuf__file_descriptor_proto__unpack(&arena.allocator, file->len, file->data);
    assert_non_null(parsed);
    assert_string_equal(parsed->name, "covey/v1/profile.proto");
    assert_true(parsed->source_code_info->n_location > 0); /* the descriptions */

    request.file_containing_symbol = "covey.internal.v1.Agent";
    OK(rpc_send(call, &request.base, &err));
    OK(rpc_recv(call, &message, &arena, &err));
    assert_int_equal(((response_t *)message)->error_response->error_code, STATUS_NOT_FOUND);

    request.file_containing_symbol = "no.such.Thing";
    OK(rpc_send(call, &request.base, &err));
    OK(rpc_recv(call, &message, &arena, &err));
    assert_int_equal(((response_t *)message)->error_response->error_code, STATUS_NOT_FOUND);
    rpc_half_close(call);
    assert_int_equal(rpc_recv(call, &message, &arena, &err), STATUS_OUT_OF_RANGE);
    arena_clear(&arena);
    rpc_call_unref(call);
    rpc_channel_unref(channel);
}

static void reflection_answers(void **state)
{
    reflection_answers_as("grpc.reflection.v1alpha.ServerReflection");
    reflection_answers_as("grpc.reflection.v1.ServerReflection");
}

struct waiting {
    struct rpc_channel *channel;
    int rc;
};

static void *get_in_thread(void *arg)
{
    struct waiting *waiting = arg;
    struct error err = ERROR_INIT;
    waiting->rc = get(waiting->channel, "x", NULL, NULL, &err);
    return NULL;
}

static atomic_int created;

static void on_created(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    atomic_fetch_add(&created, status == STATUS_OK);
}

/* What is held leaves when it is let go, or after the kernel's 200 ms. */
static void answers_leave_together(struct rpc_channel *channel)
{
    enum { SURELY_HELD_MS = 150 };
    const struct method *method = registry_method_by_name("covey.v1.Profiles", "CreateProfile");
    Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
    atomic_store(&created, 0);
    atomic_store(&w.kept_count, 0);
    atomic_store(&w.keep, KEPT_MAX);
    for (int i = 0; i < KEPT_MAX; i++)
        rpc_unary_async(channel, method, &request.base, NULL, on_created, NULL);
    for (int i = 0; i < KEPT_MAX; i++) /* the handler counts a call before it stores it */
        WAIT_FOR(atomic_load(&w.kept[i]) != NULL);
    int64_t began = time_mono_ms();
    rpc_hold_answers();
    for (int i = 0; i < KEPT_MAX; i++) {
        rpc_finish(w.kept[i], NULL, STATUS_OK, NULL);
        rpc_call_unref(w.kept[i]);
        w.kept[i] = NULL;
    }
    usleep(20 * 1000);
    int early = atomic_load(&created);
    assert_true(early == 0 || time_mono_ms() - began > SURELY_HELD_MS);
    rpc_let_answers_go();
    WAIT_FOR(atomic_load(&created) == KEPT_MAX);
}

/* A server that is given its connections knows its peers like one that listens. */
static void connections_are_handed_over(void **state)
{
    struct error err = ERROR_INIT;
    char address[64];
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof(in);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&in, sizeof(in)), 0);
    assert_int_equal(listen(fd, 8), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&in, &size), 0);
    snprintf(address, sizeof(address), "127.0.0.1:%d", ntohs(in.sin_port));
    struct rpc_server *server = rpc_server_tls(&w.server_id, w.dir, &err);
    assert_non_null(server);
    for (int i = 0; i < 2; i++) { /* a second one after the first was closed */
        struct rpc_channel *channel = rpc_channel_tls(address, w.server_id.fingerprint, NULL, &w.client_id);
        struct waiting waiting = {.channel = channel};
        pthread_t thread;
        assert_int_equal(pthread_create(&thread, NULL, get_in_thread, &waiting), 0);
        int taken = accept4(fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
        assert_true(taken >= 0);
        rpc_server_take(server, taken);
        pthread_join(thread, NULL);
        assert_int_equal(waiting.rc, STATUS_OK);
        assert_int_equal(w.seen.class, CALLER_CLIENT);
        assert_memory_equal(w.seen.address, "127.0.0.1:", 10);
        answers_leave_together(channel);
        rpc_channel_unref(channel);
    }
    close(fd);
    rpc_server_destroy(server, 1000);
}

static int accept_and_take(struct rpc_server *server, int listening)
{
    int taken = accept4(listening, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    assert_true(taken >= 0);
    rpc_server_take(server, taken);
    return taken;
}

/* A trusted call says nothing about a connection from the same port of another address. */
static void trust_is_of_one_address(void **state)
{
    struct error err = ERROR_INIT;
    char address[64];
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)}, from = {0};
    socklen_t size = sizeof(in);
    int listening = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), other = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(listening, (struct sockaddr *)&in, sizeof(in)), 0);
    assert_int_equal(listen(listening, 8), 0);
    assert_int_equal(getsockname(listening, (struct sockaddr *)&in, &size), 0);
    snprintf(address, sizeof(address), "127.0.0.1:%d", ntohs(in.sin_port));
    struct rpc_server *server = rpc_server_tls(&w.server_id, w.dir, &err);
    assert_non_null(server);
    struct waiting waiting = {.channel = rpc_channel_tls(address, w.server_id.fingerprint, NULL, &w.client_id)};
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, NULL, get_in_thread, &waiting), 0);
    assert_int_equal(getpeername(accept_and_take(server, listening), (struct sockaddr *)&from, &size), 0);
    pthread_join(thread, NULL);
    assert_false(rpc_server_look(server));
    from.sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1);
    assert_int_equal(bind(other, (struct sockaddr *)&from, sizeof(from)), 0);
    assert_int_equal(connect(other, (struct sockaddr *)&in, sizeof(in)), 0);
    accept_and_take(server, listening);
    get_in_thread(&waiting);
    assert_int_equal(waiting.rc, STATUS_OK);
    assert_true(rpc_server_look(server)); /* the other connection is still limited */
    close(other);
    close(listening);
    rpc_channel_unref(waiting.channel);
    rpc_server_destroy(server, 1000);
}

/* Connections on which nobody trusted calls make room, by age and by what they send; the others stay. */
static void strangers_have_little_room(void **state)
{
    enum { EXTRA = 10 };
    struct error err = ERROR_INIT;
    char address[64];
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof(in);
    int listening = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), fds[RPC_STRANGERS_MAX + EXTRA];
    assert_int_equal(bind(listening, (struct sockaddr *)&in, sizeof(in)), 0);
    assert_int_equal(listen(listening, 8), 0);
    assert_int_equal(getsockname(listening, (struct sockaddr *)&in, &size), 0);
    snprintf(address, sizeof(address), "127.0.0.1:%d", ntohs(in.sin_port));
    struct rpc_server *server = rpc_server_tls(&w.server_id, w.dir, &err);
    assert_non_null(server);
    struct rpc_channel *channel = rpc_channel_tls(address, w.server_id.fingerprint, NULL, &w.client_id);
    struct waiting waiting = {.channel = channel};
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, NULL, get_in_thread, &waiting), 0);
    accept_and_take(server, listening);
    pthread_join(thread, NULL);
    assert_int_equal(waiting.rc, STATUS_OK);
    assert_false(rpc_server_look(server)); /* it is trusted */
    for (int i = 0; i < RPC_STRANGERS_MAX + EXTRA; i++) {
        fds[i] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_int_equal(connect(fds[i], (struct sockaddr *)&in, sizeof(in)), 0);
        accept_and_take(server, listening);
    }
    struct pollfd last = {fds[RPC_STRANGERS_MAX + EXTRA - 1], POLLIN, 0};
    for (int i = 0; i < EXTRA; i++) { /* each new one took the place of another */
        struct pollfd old = {fds[i], POLLIN, 0};
        assert_int_equal(poll(&old, 1, 10000), 1);
    }
    assert_int_equal(poll(&last, 1, 0), 0);
    assert_true(rpc_server_look(server));
    waiting.rc = -1;
    get_in_thread(&waiting); /* on the same connection: nobody accepts another one */
    assert_int_equal(waiting.rc, STATUS_OK);
    for (int i = 0; i < RPC_STRANGERS_MAX + EXTRA; i++)
        close(fds[i]);
    close(listening);
    rpc_channel_unref(channel);
    rpc_server_destroy(server, 1000);
}

/* Threads of gRPC may still be at work while the process ends. Registered first, thus called after the libraries' own handlers. */
static void tls_works_to_the_end(void)
{
    struct error err = ERROR_INIT;
    struct identity identity;
    if (identity_create("late", &identity, &err) != STATUS_OK) {
        fprintf(stderr, "[  FAILED  ] tls_works_to_the_end: %s\n", err.text);
        _exit(1);
    }
    identity_free(&identity);
}

int main(void)
{
    atexit(tls_works_to_the_end);
    tls_works_to_the_end(); /* some programs use OpenSSL before rpc_init() */
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(trusted_certificate_is_its_class),
        cmocka_unit_test(untrusted_and_missing_certificates_are_nobody),
        cmocka_unit_test(claims_of_clients_are_not_heard),
        cmocka_unit_test(access_column), cmocka_unit_test(restricted_to_projects),
        cmocka_unit_test(wrong_pin_is_refused),
        cmocka_unit_test(peer_is_asked_for_and_named),
        cmocka_unit_test(identity_rotates_for_new_connections),
        cmocka_unit_test(reflection_answers),
        cmocka_unit_test(connections_are_handed_over),
        cmocka_unit_test(strangers_have_little_room),
        cmocka_unit_test(trust_is_of_one_address),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
