/* Where a call runs: here, or on the member that policy.route() names, and again elsewhere when that one no longer leads.
 *
 * Bytes are passed on undecoded. A stream is a pump: in each direction the next message is read only after the last one was written, so a slow
 * reader slows its writer across members. Threads: dispatch on a worker, unless the way is known at once; the rest on queue threads, never waiting. Only
 * unary calls are repeated: reads freely, writes with their request id. What may fail: every hop; the last status goes back to the caller. */
#include "bytes.h"
#include "call_observer.h"
#include "call_request.h"
#include "rpc_private.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>


/* ---- metadata of the next hop ---- */

/* Headers of the connection itself, and those that the next hop gets from us. */
static bool key_is_ours(const char *key, size_t len)
{
    static const char *const exact[] = {"user-agent", "content-type", "te", "host", "accept-encoding", "covey-forwarded", "covey-request-id",
                                        SINGLE_MESSAGE_KEY, "authorization"};
    for (size_t i = 0; i < sizeof(exact) / sizeof(exact[0]); i++) {
        if (strlen(exact[i]) == len && memcmp(exact[i], key, len) == 0)
            return true;
    }
    return (len > 0 && key[0] == ':') || (len > 5 && memcmp(key, "grpc-", 5) == 0) || (len > 13 && memcmp(key, "covey-caller-", 13) == 0);
}

int forward__metadata(const struct rpc_call *call, struct md_list *list, struct error *err)
{
    char count[16];
    bool trusted = call->from_unix || call->peer_member;

    list->count = 0;
    caller__to_md(call, list);
    snprintf(count, sizeof(count), "%u", call->forwarded + 1);
    covey_assert(md_add(list, "covey-forwarded", count));
    if (call->request_id[0] != '\0')
        covey_assert(md_add(list, "covey-request-id", call->request_id));
    if (call->method->write && rpc_call_is_grpc(call))
        covey_assert(md_add(list, GRPC_CALLER_KEY, "1"));
    if (call->method->client_streaming && call->payload != NULL)
        covey_assert(md_add(list, SINGLE_MESSAGE_KEY, "1"));
    for (size_t i = 0; i < call->metadata.count; i++) {
        const grpc_metadata *item = &call->metadata.metadata[i];
        const char *key = (const char *)GRPC_SLICE_START_PTR(item->key);
        size_t len = GRPC_SLICE_LENGTH(item->key);
        if (key_is_ours(key, len) || (!trusted && len > 6 && memcmp(key, "covey-", 6) == 0))
            continue;
        if (!md_add_slices(list, item->key, item->value))
            return error_set(err, STATUS_INVALID_ARGUMENT, "more than %d headers", RPC_METADATA_MAX);
    }
    return STATUS_OK;
}

/* ---- streams ---- */

struct pump {
    atomic_int refs;        /* the ends below, and every message on its way */
    atomic_int client_left; /* of the client side: the last message and the status; both over = the server side may be finished */
    struct rpc_call *server, *client;
    atomic_int senders;     /* to the client side: the server's messages and what comes by `more`; all over = it is half closed */
    int more;               /* rpc_forward_more(); -1 */
    struct task task;
};

static void pump_release(struct pump *pump)
{
    if (atomic_fetch_sub(&pump->refs, 1) != 1)
        return;
    rpc_call_unref(pump->server);
    rpc_call_unref(pump->client);
    free(pump);
}

static void client_part_over(struct pump *pump)
{
    if (atomic_fetch_sub(&pump->client_left, 1) == 1) {
        struct error err = ERROR_INIT;
        call__client_status(pump->client, &err);
        server__finish_raw(pump->server, NULL, err.code, &err);
    }
    pump_release(pump);
}

static void sent_to_client(void *ud, bool ok)
{
    struct pump *pump = ud;
    (void)ok; /* if it was dropped the call ends; reading on finds the end */
    rpc_read_resume(pump->server);
    pump_release(pump);
}

static void sent_to_server(void *ud, bool ok)
{
    struct pump *pump = ud;
    (void)ok;
    rpc_read_resume(pump->client);
    pump_release(pump);
}

/* A stream that broke off has no end: nobody may take what came of it for the whole. */
static void sender_over(struct pump *pump)
{
    if (atomic_fetch_sub(&pump->senders, 1) == 1) {
        if (rpc_call_cancelled(pump->server))
            rpc_cancel(pump->client);
        else
            rpc_half_close(pump->client);
    }
    pump_release(pump);
}

static void send_more(struct task *task)
{
    struct pump *pump = (struct pump *)((char *)task - offsetof(struct pump, task));
    struct error err = ERROR_INIT;
    size_t sent = 0;
    do {
        if (rpc_send_from(pump->client, pump->more, RPC_BYTES_MAX, &sent, &err) != STATUS_OK) {
            rpc_cancel(pump->client);
            break;
        }
    } while (sent == RPC_BYTES_MAX);
    close(pump->more);
    sender_over(pump);
}

static bool from_server(struct rpc_call *call, grpc_byte_buffer *buffer, void *ud)
{
    struct pump *pump = ud;
    (void)call;
    if (buffer == NULL) {
        sender_over(pump);
        return true;
    }
    call_observer__first_message(pump->server, buffer);
    atomic_fetch_add(&pump->refs, 1);
    call__send_raw(pump->client, buffer, sent_to_client, pump);
    return false;
}

static bool from_client(struct rpc_call *call, grpc_byte_buffer *buffer, void *ud)
{
    struct pump *pump = ud;
    (void)call;
    if (buffer == NULL) {
        client_part_over(pump);
        return true;
    }
    atomic_fetch_add(&pump->refs, 1);
    call__send_raw(pump->server, buffer, sent_to_server, pump);
    return false;
}

static void client_done(struct rpc_call *call, void *ud)
{
    (void)call;
    client_part_over(ud);
}

static void server_done(struct rpc_call *call, void *ud)
{
    struct pump *pump = ud;
    (void)call;
    rpc_cancel(pump->client); /* nothing happens if it is over */
    pump_release(pump);
}

/* Starts both directions. Each part's callback releases one reference, perhaps before the next part is started: keeps both calls until all are. */
static void join(struct pump *pump, bool reads)
{
    struct rpc_call *call = rpc_call_ref(pump->server), *client = rpc_call_ref(pump->client);
    if (reads)
        call__on_raw(call, from_server, pump);
    call__on_raw(client, from_client, pump);
    rpc_call_on_done(client, client_done, pump);
    rpc_call_on_done(call, server_done, pump);
    rpc_call_unref(client);
    rpc_call_unref(call);
}

/* Takes the handler's reference. */
static void forward_stream(struct rpc_call *call, struct rpc_channel *channel, const struct md_list *metadata)
{
    struct pump *pump = xcalloc(1, sizeof(*pump));
    bool reads = call->method->client_streaming;
    const bool more = call->more >= 0;

    atomic_init(&pump->refs, 3 + reads + more); /* client's status, client's last message, server's end; server's last message; send_more() */
    atomic_init(&pump->client_left, 2);
    atomic_init(&pump->senders, reads + more);
    pump->more = call->more;
    call->more = -1;
    pump->server = call;
    pump->client = client__open_raw(channel, call->method, reads ? NULL : call->payload, metadata, call, call->deadline_ms, false);
    join(pump, reads); /* sends the first message, which was looked at */
    if (!more)
        return;
    pump->task.run = send_more;
    if (!pool__submit(rpc__pool_of(pump->client->method), &pump->task)) {
        rpc_cancel(pump->client);
        close(pump->more);
        sender_over(pump);
    }
}

void rpc_forward_more(struct rpc_call *call, int fd)
{
    covey_assert(call->is_server && call->method->client_streaming && call->more < 0);
    call->more = fd;
}

void rpc_join(struct rpc_call *call, struct rpc_call *client)
{
    covey_assert(call->is_server && !client->is_server && call->method->input == client->method->input && call->method->output == client->method->output);
    struct pump *pump = xcalloc(1, sizeof(*pump));
    atomic_init(&pump->refs, 4);
    atomic_init(&pump->client_left, 2);
    atomic_init(&pump->senders, 1);
    pump->server = call;
    pump->client = client;
    join(pump, true);
}

/* ---- unary ---- */

static void run_again(struct task *task)
{
    server__dispatch(CALL_OF(task, task));
}

static void no_leader(struct rpc_call *call, const struct error *last)
{
    struct error err;

    if (call->maybe_done)
        error_set(&err, STATUS_UNKNOWN, "no available leader, and whether the request was carried out is not known: %s", last->text);
    else if (last->cause == CAUSE_NO_LEADER)
        err = *last; /* says so */
    else
        error_because(&err, CAUSE_NO_LEADER, STATUS_UNAVAILABLE, "no available leader: %s", last->text);
    err.not_leader = last->not_leader;
    err.leader = last->leader;
    server__finish_raw(call, NULL, err.code, &err);
}

/* Ends a write whose retry was denied, for example because this member has just been removed. The earlier attempt may have succeeded. */
static void outcome_unknown(struct rpc_call *call, const struct error *last)
{
    struct error err;

    error_set(&err, STATUS_UNKNOWN, "whether the request was carried out is not known: %s", last->text);
    server__finish_raw(call, NULL, err.code, &err);
}

bool forward__retry(struct rpc_call *call, int status, const struct error *err, bool answered)
{
    const struct method *method = call->method;
    bool leader = method->route == RPC_ROUTE_LEADER;
    bool broken = !answered && (status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN);
    bool unknown = answered && status == STATUS_UNKNOWN && leader;

    /* The first member that got the call does the searching: another one in between gives its answer back. */
    if (!call->routed || call->forwarded > 0 || method->client_streaming || method->server_streaming)
        return false;
    if (call->maybe_done && (status == STATUS_PERMISSION_DENIED || status == STATUS_UNAUTHENTICATED)) {
        outcome_unknown(call, err);
        return true;
    }
    if (!err->not_leader && !broken && !unknown)
        return false;
    bool moved = err->not_leader && method->route == RPC_ROUTE_OPERATION; /* nothing was done */
    if (!leader && !moved && (method->write || call->attempt > 0)) /* an agent does not remember request ids; and its member is where it is */
        return false;
    pthread_mutex_lock(&call->lock);
    bool over = call->finish_wanted || call->done;
    pthread_mutex_unlock(&call->lock);
    if (over)
        return false;
    if (method->write && (unknown || (broken && !rpc_never_sent(err))))
        call->maybe_done = true;
    int64_t pause = call->attempt < 4 ? RPC_RETRY_PAUSE_MS_MIN << call->attempt : RPC_RETRY_PAUSE_MS_MAX;
    if (pause > RPC_RETRY_PAUSE_MS_MAX)
        pause = RPC_RETRY_PAUSE_MS_MAX;
    if (time_mono_ms() + pause >= call->route_until_ms) {
        if (!leader)
            return false;
        no_leader(call, err);
        return true;
    }
    if (call->last_error == NULL)
        call->last_error = xmalloc(sizeof(*err));
    *call->last_error = *err;
    call__watch_end(call);
    call->attempt++;
    log_debug("rpc.retry", "method=%s request=%s attempt=%u error=\"%s\"", method->path, call->request_id, call->attempt, err->text);
    rpc_call_ref(call);
    call->task.run = run_again;
    pool_submit_later(rpc__pool_of(method), &call->task, pause);
    return true;
}

void forward__answered(void *ud, int status, grpc_byte_buffer *response, const struct error *err, bool answered)
{
    struct rpc_call *call = ud;

    if (status == STATUS_OK || !forward__retry(call, status, err, answered))
        server__finish_raw(call, response, status, err);
    rpc_call_unref(call);
}

void forward__alone(struct rpc_call *call, struct rpc_channel *channel)
{
    struct md_list metadata = {0};
    struct error err = ERROR_INIT;
    call__watch_end(call);
    if (forward__metadata(call, &metadata, &err) == STATUS_OK)
        client__unary_raw(channel, call->method, call->payload, &metadata, call, call->deadline_ms, false, forward__answered, call);
    else
        server__fail(call, err.code, &err);
    md_free(&metadata);
}

/* ---- routing ---- */

/* Sends the call to `channel`; takes the handler's reference unless it fails. */
static int forward(struct rpc_call *call, struct rpc_channel *channel, struct error *err)
{
    struct md_list metadata = {0};
    int rc;

    if (call->forwarded >= RPC_FORWARDS_MAX)
        return error_set(err, STATUS_UNAVAILABLE, "the call was forwarded %u times: the members disagree about where it runs", call->forwarded);
    if (!call->method->client_streaming && !call->method->server_streaming) {
        if (!call_batch__take(call, channel))
            forward__alone(call, channel);
        return STATUS_OK;
    }
    if (!call->method->server_streaming && call->more < 0 && call__take_as_payload(call)) {
        forward__alone(call, channel);
        return STATUS_OK;
    }
    rc = forward__metadata(call, &metadata, err);
    if (rc == STATUS_OK)
        forward_stream(call, channel, &metadata);
    md_free(&metadata);
    return rc;
}

int rpc_forward(struct rpc_call *call, struct rpc_channel *channel, struct error *err)
{
    int rc = forward(call, channel, err);
    return rc == STATUS_OK ? RPC_LATER : rc;
}

static void start_routing(struct rpc_call *call)
{
    if (call->route_until_ms == 0) {
        call->route_until_ms = time_mono_ms() + RPC_RETRY_MS_MAX;
        if (call->deadline_ms < call->route_until_ms)
            call->route_until_ms = call->deadline_ms;
    }
    call->routed = true;
}

bool forward__at_once(struct rpc_call *call)
{
    const struct method *method = call->method;
    struct error err = ERROR_INIT;

    if (method->route != RPC_ROUTE_LEADER || method->client_streaming || method->server_streaming || call->payload == NULL || rpc__policy.route_now == NULL ||
        rpc__is_grpc_service(method))
        return false;
    struct rpc_channel *channel = rpc__policy.route_now(rpc__policy.ud, call);
    if (channel == NULL)
        return false;
    start_routing(call);
    if (forward(call, channel, &err) != STATUS_OK)
        server__fail(call, err.code, &err);
    rpc_channel_unref(channel);
    return true;
}

bool forward__routes_by_first_message(const struct method *method)
{
    return method->route == RPC_ROUTE_HOLDER && method->client_streaming;
}

/* A client's stream names its object in its first message, which stays for whoever runs the call. */
static int first_of_stream(struct rpc_call *call, ProtobufCMessage **first, struct error *err)
{
    if (!forward__routes_by_first_message(call->method))
        return STATUS_OK;
    int rc = call__peek(call, first, RPC_FIRST_MESSAGE_MS, err);
    return rc == STATUS_OUT_OF_RANGE ? error_set(err, STATUS_INVALID_ARGUMENT, "the stream has no first message") : rc;
}

bool forward__brief(struct rpc_call *call)
{
    if (!rpc__binding(call->method)->brief || rpc__policy.here_now == NULL || call->payload == NULL ||
        grpc_byte_buffer_length(call->payload) > RPC_BRIEF_BYTES_MAX)
        return false;
    call->request = rpc__unpack(call->method->input, call->payload, false, &call->arena, ERROR_IGNORED);
    if (call->request == NULL || !rpc__policy.here_now(rpc__policy.ud, call, call->request))
        return false; /* a worker thread finds out why, and may wait for it to change */
    start_routing(call);
    server__run_local(call);
    return true;
}

void forward__dispatch(struct rpc_call *call)
{
    struct rpc_channel *channel = NULL;
    struct error err = ERROR_INIT;

    if (call->method->route == RPC_ROUTE_LOCAL || rpc__policy.route == NULL || rpc__is_grpc_service(call->method)) {
        server__run_local(call);
        return;
    }
    if (rpc_call_cancelled(call)) { /* while it waited for a worker or for its next attempt */
        error_set(&err, STATUS_CANCELLED, "the call was cancelled");
        server__fail(call, err.code, &err);
        return;
    }
    start_routing(call);
    ProtobufCMessage *first = NULL;
    int rc = first_of_stream(call, &first, &err);
    if (rc == STATUS_OK)
        rc = rpc__policy.route(rpc__policy.ud, call, first != NULL ? first : call->request, call->attempt, call->last_error, &channel, &err);
    if (rc != STATUS_OK && call->maybe_done) {
        if (rc == STATUS_UNAVAILABLE)
            no_leader(call, &err);
        else
            outcome_unknown(call, &err);
        rpc_call_unref(call);
        return;
    }
    if (rc != STATUS_OK) {
        server__fail(call, rc, &err);
        return;
    }
    if (channel == NULL) {
        server__run_local(call);
        return;
    }
    if (forward(call, channel, &err) != STATUS_OK)
        server__fail(call, err.code, &err);
    rpc_channel_unref(channel);
}
