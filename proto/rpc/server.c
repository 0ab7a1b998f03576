/* Servers: listening sockets, requested calls, and the way of a call to its handler.
 *
 * Threads: queue threads take new calls in (caller, access) and hand them to a pool. What may fail:
 * listening; a call, by its status. */
#include "rpc_private.h"
#include "served_call.h"
#include "turns.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SHUTDOWN_WARN_MS = 10 * 1000 };

/* ---- handlers ---- */

static _Thread_local const struct rpc_call *served;

const struct rpc_call *rpc_served_call(void)
{
    return served;
}

void server__fail(struct rpc_call *call, int status, const struct error *err)
{
    server__finish_raw(call, NULL, status, err);
    rpc_call_unref(call);
}

void rpc_finish(struct rpc_call *call, const ProtobufCMessage *response, int status, const struct error *err)
{
    struct error local = ERROR_INIT;
    grpc_byte_buffer *buffer = NULL;

    if (status != STATUS_OK) {
        if (err != NULL && err->code == (enum status)status)
            local = *err;
        else
            error_set(&local, (enum status)status, "%s", err != NULL && err->text[0] != '\0' ? err->text : status_name((enum status)status));
        if (forward__retry(call, status, &local, true))
            return;
    } else if (response != NULL || !call->method->server_streaming) {
        buffer = rpc__pack(response_warnings__attach(call, response), true, &local);
        if (buffer == NULL)
            status = local.code;
    }
    server__finish_raw(call, buffer, status, &local);
}

void server__run_local(struct rpc_call *call)
{
    const struct binding *binding = rpc__binding(call->method);
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    int rc;

    if (rpc_call_cancelled(call)) {
        error_set(&err, STATUS_CANCELLED, "the call was cancelled");
        server__fail(call, err.code, &err);
        return;
    }
    if (call->request != NULL && scope__check(call, call->request, &err) != STATUS_OK) { /* of streams: the first message */
        rpc_settle(call, NULL, err.code, &err);
        return;
    }
    if (rpc__policy.admit != NULL && !rpc__is_grpc_service(call->method)) {
        rc = rpc__policy.admit(rpc__policy.ud, call, &err);
        if (rc != STATUS_OK) {
            rpc_finish(call, NULL, rc, &err);
            rpc_call_unref(call);
            return;
        }
    }
    if (binding->handler == NULL && binding->adapter == NULL) {
        error_set(&err, STATUS_UNIMPLEMENTED, "not implemented");
        server__fail(call, err.code, &err);
        return;
    }
    const struct rpc_call *outer = served;
    served = call;
    rc = binding->adapter ? binding->adapter(binding->typed, call, call->request, &response, &err, binding->ud)
                          : binding->handler(call, call->request, &response, &err, binding->ud);
    served = outer;
    rpc_settle(call, response, rc, &err);
}

void rpc_settle(struct rpc_call *call, const ProtobufCMessage *response, int status, const struct error *err)
{
    if (status == RPC_LATER)
        return;
    rpc_finish(call, response, status, err);
    rpc_call_unref(call);
}

static void run_work(struct task *task)
{
    struct rpc_call *call = CALL_OF(task, task);
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    served = call;
    int status = call->work(call, call->work_ud, &response, &err);
    served = NULL;
    rpc_settle(call, response, status, &err);
}

int rpc_work(struct rpc_call *call, int (*run)(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err), void *ud)
{
    if (call->here_error != NULL) {
        ProtobufCMessage *response = NULL;
        return run(call, ud, &response, call->here_error);
    }
    if (call->bunch != NULL) { /* the others in it must not wait for this one; what was done already is not done again */
        call_batch__send_back(call);
        return RPC_LATER;
    }
    call__watch_end(call);
    call->work = run;
    call->work_ud = ud;
    call->task.run = run_work;
    if (!pool__submit(rpc__pool_of(call->method), &call->task))
        pool_submit_later(rpc__pool_of(call->method), &call->task, RPC_RETRY_PAUSE_MS_MIN); /* something may have been done: it cannot be refused any more */
    return RPC_LATER;
}

static int check_request_size(const struct rpc_call *call, grpc_byte_buffer *buffer, struct error *err)
{
    if (call->caller.class == CALLER_NONE && buffer != NULL && grpc_byte_buffer_length(buffer) > RPC_UNTRUSTED_REQUEST_BYTES_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, RPC_UNTRUSTED_SIZE_TEXT, RPC_UNTRUSTED_REQUEST_BYTES_MAX);
    return STATUS_OK;
}

ProtobufCMessage *server__unpack_first(const struct rpc_call *call, grpc_byte_buffer *buffer, struct arena *arena, struct error *err)
{
    if (check_request_size(call, buffer, err) != STATUS_OK)
        return NULL;
    return rpc__unpack(call->method->input, buffer, false, arena, err);
}

void server__dispatch(struct rpc_call *call)
{
    struct error err = ERROR_INIT;

    if (!call->method->client_streaming && call->request == NULL) {
        if (call->payload == NULL)
            error_set(&err, STATUS_INVALID_ARGUMENT, "the request message is missing");
        else
            call->request = server__unpack_first(call, call->payload, &call->arena, &err);
        if (call->request == NULL) {
            server__fail(call, err.code, &err);
            return;
        }
        open_calls__note_request(call, call->request); /* also where the call is only forwarded */
    }
    forward__dispatch(call);
}

static void run_call(struct task *task)
{
    server__dispatch(CALL_OF(task, task));
}

/* ---- new calls ---- */

struct slot { /* one requested call */
    struct tag tag;
    struct endpoint *endpoint;
    const struct method *method; /* NULL: any other path */
    unsigned queue;
    grpc_call *call;
    gpr_timespec deadline;
    grpc_metadata_array metadata;
    grpc_byte_buffer *payload;
    grpc_call_details details;
};

static const struct method unknown_method = {.path = "(unknown)", .service = "", .name = ""};

static unsigned *slot_count(struct endpoint *endpoint, const struct method *method)
{
    return &endpoint->slots[method != NULL ? method->index : registry_method_count()];
}

static void slot_request(struct slot *slot)
{
    struct endpoint *endpoint = slot->endpoint;
    grpc_completion_queue *queue = rpc__queue(slot->queue);
    grpc_call_error rc;

    slot->call = NULL;
    slot->payload = NULL;
    grpc_metadata_array_init(&slot->metadata);
    if (slot->method == NULL) {
        grpc_call_details_init(&slot->details);
        rc = grpc_server_request_call(endpoint->server, &slot->call, &slot->details, &slot->metadata, queue, queue, tag_post(&slot->tag));
    } else {
        rc = grpc_server_request_registered_call(endpoint->server, endpoint->methods[slot->method->index], &slot->call, &slot->deadline,
                                                 &slot->metadata, slot->method->client_streaming ? NULL : &slot->payload, queue, queue, tag_post(&slot->tag));
    }
    if (rc != GRPC_CALL_OK)
        core_panic(__FILE__, __LINE__, "cannot request calls: %s", grpc_call_error_to_string(rc));
}

static void on_new_call(struct tag *tag, bool ok);

static void slot_new(struct endpoint *endpoint, const struct method *method, unsigned queue)
{
    struct slot *slot = xcalloc(1, sizeof(*slot));
    slot->tag.fn = on_new_call;
    slot->endpoint = endpoint;
    slot->method = method;
    slot->queue = queue;
    pthread_mutex_lock(&endpoint->lock);
    ++*slot_count(endpoint, method);
    endpoint->pending++;
    pthread_mutex_unlock(&endpoint->lock);
    slot_request(slot);
}

static void slot_free(struct slot *slot)
{
    struct endpoint *endpoint = slot->endpoint;
    struct rpc_server *server = endpoint->owner;

    grpc_metadata_array_destroy(&slot->metadata);
    if (slot->method == NULL)
        grpc_call_details_destroy(&slot->details);
    /* The server's lock all the way: once it sees the last one gone, rpc_server_destroy() frees both objects. */
    pthread_mutex_lock(&server->lock);
    pthread_mutex_lock(&endpoint->lock);
    --*slot_count(endpoint, slot->method);
    endpoint->pending--;
    pthread_mutex_unlock(&endpoint->lock);
    pthread_cond_broadcast(&server->changed);
    pthread_mutex_unlock(&server->lock);
    free(slot);
}

/* Who calls has been found out. */
int server__admit_caller(struct rpc_call *call, struct error *err)
{
    if (roles__authorize(call, err) != STATUS_OK) {
        /* Perhaps not its caller is refused, but the member that passes it on, which was removed and is about to hear so: it asks again. */
        err->not_leader = !call->from_unix && !call->peer_member && md_has(&call->metadata, "covey-forwarded");
        return err->code;
    }
    if (call->endpoint->owner->handover != NULL && (call->peer_member || call->caller.class != CALLER_NONE))
        handover__trusted(call->endpoint->owner->handover, call);
    if (server__inflate(call, &call->payload, err) != STATUS_OK)
        return err->code;
    if (call->caller.class != CALLER_NONE)
        return STATUS_OK;
    if (check_request_size(call, call->payload, err) != STATUS_OK) /* before it is queued or forwarded */
        return err->code;
    call->of_stranger = true;
    return atomic_fetch_add_explicit(&rpc__stranger_calls, 1, memory_order_relaxed) < RPC_STRANGER_CALLS_MAX
               ? STATUS_OK : error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "too many calls of untrusted clients at a time");
}

static void submit_call(struct rpc_call *call, bool confirmed)
{
    struct error err = ERROR_INIT;

    call__watch_end(call);
    if (forward__routes_by_first_message(call->method))
        call__read_ahead(call); /* usually it has arrived, and the worker finds it without waiting for this thread */
    call->confirmed = confirmed;
    call->task.run = run_call;
    if (pool__submit(rpc__pool_of(call->method), &call->task))
        return;
    error_because(&err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "too many calls are waiting");
    server__fail(call, err.code, &err);
}

static bool confirms(const struct method *method)
{
    return method->route == RPC_ROUTE_LEADER && !method->write && !method->client_streaming && rpc__policy.confirm != NULL && !rpc__is_grpc_service(method);
}

int64_t rpc_call_search_left_ms(const struct rpc_call *call)
{
    int64_t left = call->route_until_ms - time_mono_ms();
    return left > 0 ? left : 0;
}

unsigned rpc_call_forwarded(const struct rpc_call *call) { return call->forwarded; }
const char *rpc_call_passed_by(const struct rpc_call *call) { return call->passed_by; }
bool rpc_call_confirmed(const struct rpc_call *call) { return call->confirmed; }
void rpc_call_set_object(struct rpc_call *call, const void *object) { call->object = object; }
const void *rpc_call_object(const struct rpc_call *call) { return call->object; }

static void accept_call(struct rpc_call *call)
{
    struct error err = ERROR_INIT;

    call->unwatched = true;
    if (call->method == &unknown_method || !rpc__binding(call->method)->brief)
        call__watch_end(call);
    if (call->method == &unknown_method)
        error_set(&err, STATUS_UNIMPLEMENTED, "not implemented");
    if (err.code != STATUS_OK || caller__build(call, &err) != STATUS_OK)
        server__fail(call, err.code, &err);
    else if (!bearer__take(call))
        server__accept(call);
}

void server__accept(struct rpc_call *call)
{
    struct error err = ERROR_INIT;

    if (server__admit_caller(call, &err) != STATUS_OK || open_calls__register(call, &err) != STATUS_OK)
        server__fail(call, err.code, &err);
    else if (!turns__take(call))
        turns__wait(call);
    else if (forward__at_once(call) || forward__brief(call))
        return;
    else if (!confirms(call->method) || !rpc__policy.confirm(rpc__policy.ud, call, submit_call))
        submit_call(call, false);
}

static void on_new_call(struct tag *tag, bool ok)
{
    struct slot *slot = (struct slot *)tag;

    if (!ok) { /* the server stops */
        slot_free(slot);
        return;
    }
    const struct method *method = slot->method;
    struct rpc_call *call = call__new(true, method != NULL ? method : &unknown_method);
    call->endpoint = slot->endpoint;
    call->call = slot->call;
    grpc_metadata_array_destroy(&call->metadata);
    call->metadata = slot->metadata;
    call->payload = slot->payload;
    if (method != NULL) {
        call->deadline_ms = rpc__mono_ms(slot->deadline);
        if (call->deadline_ms == INT64_MAX && !rpc__method_long(method))
            call->deadline_ms = time_mono_ms() + RPC_DEADLINE_MS_DEFAULT;
    } else {
        grpc_call_details_destroy(&slot->details);
    }
    /* The open call keeps the server from being destroyed, so ask for the next one first. A busy method asks for more each time. */
    struct endpoint *endpoint = slot->endpoint;
    unsigned queue = slot->queue;
    bool stream = method != NULL && (method->client_streaming || method->server_streaming);
    pthread_mutex_lock(&endpoint->lock);
    bool more = *slot_count(endpoint, method) < (method == NULL || stream ? RPC_STREAM_SLOTS_MAX : RPC_UNARY_SLOTS_MAX);
    pthread_mutex_unlock(&endpoint->lock);
    slot_request(slot);
    if (more)
        slot_new(endpoint, method, queue + 1);
    accept_call(call);
}

/* ---- endpoints ---- */

static void on_shutdown(struct tag *tag, bool ok)
{
    struct endpoint *endpoint = (struct endpoint *)((char *)tag - offsetof(struct endpoint, shutdown_tag));
    struct rpc_server *server = endpoint->owner;
    (void)ok;
    pthread_mutex_lock(&server->lock);
    endpoint->stopped = true;
    pthread_cond_broadcast(&server->changed);
    pthread_mutex_unlock(&server->lock);
}

static grpc_arg arg_int(const char *key, int value)
{
    grpc_arg arg;
    memset(&arg, 0, sizeof(arg));
    arg.type = GRPC_ARG_INTEGER;
    arg.key = (char *)key;
    arg.value.integer = value;
    return arg;
}

struct endpoint *server__endpoint_new(struct rpc_server *server, bool is_unix)
{
    grpc_arg args[] = {
        arg_int(GRPC_ARG_ALLOW_REUSEPORT, 0), /* else two daemons bind one port without an error */
        arg_int(GRPC_ARG_MAX_RECEIVE_MESSAGE_LENGTH, CODEC_MESSAGE_MAX),
        arg_int(GRPC_ARG_MAX_SEND_MESSAGE_LENGTH, CODEC_ANSWER_MAX),
        arg_int(GRPC_ARG_ENABLE_PER_MESSAGE_DECOMPRESSION, 0), /* see inflate.c */
        arg_int(GRPC_ARG_ENABLE_CHANNELZ, 0),
        arg_int(GRPC_ARG_MAX_METADATA_SIZE, RPC_METADATA_BYTES_MAX),
        arg_int(GRPC_ARG_HTTP2_MAX_FRAME_SIZE, RPC_FRAME_BYTES_MAX),
        arg_int(GRPC_ARG_MAX_CONCURRENT_STREAMS, RPC_STREAMS_MAX),
        arg_int(GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS, 5000),
        arg_int(GRPC_ARG_KEEPALIVE_TIME_MS, is_unix ? INT_MAX : 10000),
        arg_int(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 5000),
        arg_int(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0),
        {0}, /* the handover's */
    };
    grpc_channel_args list = {sizeof(args) / sizeof(args[0]) - 1, args};
    if (server->handover != NULL)
        args[list.num_args++] = handover__arg(server->handover);
    struct endpoint *endpoint = xcalloc(1, sizeof(*endpoint));
    size_t count = registry_method_count();

    endpoint->owner = server;
    endpoint->handover = server->handover;
    endpoint->is_unix = is_unix;
    endpoint->shutdown_tag.fn = on_shutdown;
    pthread_mutex_init(&endpoint->lock, NULL);
    endpoint->server = grpc_server_create(&list, NULL);
    endpoint->methods = xcalloc(count + 1, sizeof(*endpoint->methods));
    endpoint->slots = xcalloc(count + 1, sizeof(*endpoint->slots));
    for (unsigned i = 0; i < rpc__queue_count(); i++)
        grpc_server_register_completion_queue(endpoint->server, rpc__queue(i), NULL);
    for (unsigned i = 0; i < count; i++) {
        const struct method *method = registry_method(i);
        if (rpc__binding(method)->bound) {
            endpoint->methods[i] = grpc_server_register_method(endpoint->server, method->path, NULL,
                method->client_streaming ? GRPC_SRM_PAYLOAD_NONE : GRPC_SRM_PAYLOAD_READ_INITIAL_BYTE_BUFFER, 0);
            covey_assert(endpoint->methods[i] != NULL);
        }
    }
    return endpoint;
}

void server__endpoint_start(struct endpoint *endpoint)
{
    grpc_server_start(endpoint->server);
    for (unsigned i = 0; i < RPC_SLOTS_MIN; i++) {
        for (unsigned m = 0; m < registry_method_count(); m++) {
            if (endpoint->methods[m] != NULL)
                slot_new(endpoint, registry_method(m), i);
        }
        slot_new(endpoint, NULL, i);
    }
}

/* ---- TLS ---- */

struct rpc_server *server__new(void)
{
    struct rpc_server *server = xcalloc(1, sizeof(*server));
    pthread_mutex_init(&server->lock, NULL);
    rpc__cond_init(&server->changed);
    server->listen_fd = server->stop_fd = -1;
    return server;
}

/* Adds the TLS endpoint and its port; the server is not started yet. */
static void add_tls_port(struct rpc_server *server, const char *target, const struct identity *identity)
{
    struct endpoint *endpoint = server__endpoint_new(server, false);

    server->endpoints = endpoint;
    server->endpoint_count = 1;
    server->tls = tls_server_create(identity);
    grpc_server_credentials *credentials = tls_server_credentials(server->tls);
    if (credentials != NULL) {
        server->port = grpc_server_add_http2_port(endpoint->server, target, credentials);
        grpc_server_credentials_release(credentials);
    }
}

struct rpc_server *rpc_server_listen_tls(const char *address, const struct identity *identity, struct error *err)
{
    struct rpc_server *server = server__new();
    char *target = address[0] == ':' ? xasprintf("[::]%s", address) : xstrdup(address);

    add_tls_port(server, target, identity);
    free(target);
    if (server->port == 0) {
        error_set(err, STATUS_UNAVAILABLE, "cannot listen on %s: the address is in use or does not belong to this host, or the certificate is not usable", address);
        grpc_server_start(server->endpoints->server); /* gRPC shuts down only what was started */
        rpc_server_destroy(server, 0);
        return NULL;
    }
    server__endpoint_start(server->endpoints);
    return server;
}

struct rpc_server *rpc_server_tls(const struct identity *identity, const char *directory, struct error *err)
{
    struct handover *handover = handover__create(directory, err);
    if (handover == NULL)
        return NULL;
    struct rpc_server *server = server__new();
    char *target = handover__target(handover);
    server->handover = handover;
    add_tls_port(server, target, identity);
    free(target);
    if (handover__check(handover, server->port, err) != STATUS_OK) {
        grpc_server_start(server->endpoints->server);
        rpc_server_destroy(server, 0);
        return NULL;
    }
    server__endpoint_start(server->endpoints);
    return server;
}

void rpc_server_take(struct rpc_server *server, int fd)
{
    handover__take(server->handover, fd);
}

void rpc_server_set_identity(struct rpc_server *server, const struct identity *identity)
{
    covey_assert(server->tls != NULL);
    tls_server_set(server->tls, identity);
}

bool rpc_server_look(struct rpc_server *server)
{
    return handover__look(server->handover);
}

int rpc_server_port(const struct rpc_server *server)
{
    return server->port;
}

/* ---- the end ---- */

static void stop_accepting(struct rpc_server *server)
{
    if (server->stop_fd >= 0) {
        uint64_t one = 1;
        covey_assert(write(server->stop_fd, &one, sizeof(one)) == sizeof(one));
        pthread_join(server->accept_thread, NULL);
        close(server->stop_fd);
    }
    if (server->listen_fd >= 0)
        close(server->listen_fd);
    if (server->path != NULL)
        unlink(server->path); /* gone already is fine */
}

static bool all_stopped_locked(struct rpc_server *server)
{
    for (struct endpoint *endpoint = server->endpoints; endpoint != NULL; endpoint = endpoint->next) {
        pthread_mutex_lock(&endpoint->lock);
        bool busy = !endpoint->stopped || endpoint->pending > 0;
        pthread_mutex_unlock(&endpoint->lock);
        if (busy)
            return false;
    }
    return true;
}

void rpc_server_destroy(struct rpc_server *server, int64_t grace_ms)
{
    if (server == NULL)
        return;
    stop_accepting(server);
    for (struct endpoint *endpoint = server->endpoints; endpoint != NULL; endpoint = endpoint->next)
        grpc_server_shutdown_and_notify(endpoint->server, rpc__queue(0), tag_post(&endpoint->shutdown_tag));
    int64_t until = time_mono_ms() + grace_ms;
    pthread_mutex_lock(&server->lock);
    while (!all_stopped_locked(server) && rpc__cond_wait(&server->changed, &server->lock, until))
        ;
    if (!all_stopped_locked(server)) {
        pthread_mutex_unlock(&server->lock);
        for (struct endpoint *endpoint = server->endpoints; endpoint != NULL; endpoint = endpoint->next)
            grpc_server_cancel_all_calls(endpoint->server);
        pthread_mutex_lock(&server->lock);
    }
    while (!all_stopped_locked(server)) { /* handlers may outlast this wait: see workers.h */
        if (!rpc__cond_wait(&server->changed, &server->lock, time_mono_ms() + SHUTDOWN_WARN_MS))
            log_warn("rpc.server.wait", "text=\"handlers of cancelled calls still run\"");
    }
    pthread_mutex_unlock(&server->lock);
    while (server->endpoints != NULL) {
        struct endpoint *endpoint = server->endpoints;
        server->endpoints = endpoint->next;
        grpc_server_destroy(endpoint->server);
        pthread_mutex_destroy(&endpoint->lock);
        free(endpoint->methods);
        free(endpoint->slots);
        free(endpoint);
    }
    if (server->insecure != NULL)
        grpc_server_credentials_release(server->insecure);
    tls_server_destroy(server->tls);
    handover__destroy(server->handover);
    pthread_mutex_destroy(&server->lock);
    pthread_cond_destroy(&server->changed);
    free(server->path);
    free(server);
}
