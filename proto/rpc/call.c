/* The call object of both sides: references, the write queue, the end; call_read.c has reading.
 *
 * Threads: any; each call has one lock, never held while foreign code runs. A reference is held for every batch in flight, so tags stay valid.
 * gRPC allows one write and one read at a time per call: writes queue here (bounded by RPC_STREAM_QUEUE_BYTES_MAX for rpc_send). */
#include "call_request.h"
#include "refusal.h"
#include "rpc_private.h"

#include "call_observer.h"
#include "call_stats.h"
#include "trim.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void on_send(struct tag *tag, bool ok);

atomic_uint rpc__stranger_calls;

struct rpc_call *call__new(bool is_server, const struct method *method)
{
    struct rpc_call *call = xcalloc(1, sizeof(*call));
    atomic_init(&call->refs, 1);
    atomic_init(&call->users, 1);
    call->is_server = is_server;
    call->method = method;
    call->deadline_ms = INT64_MAX;
    call->more = -1;
    atomic_init(&call->began_us, is_server ? histogram_now_us() : 0);
    call->recv_tag.fn = call__on_recv;
    call->send_tag.fn = on_send;
    call->out_tail = &call->out_head;
    call->status_details = grpc_empty_slice();
    grpc_metadata_array_init(&call->metadata);
    grpc_metadata_array_init(&call->trailing);
    arena_init(&call->arena);
    pthread_mutex_init(&call->lock, NULL);
    rpc__cond_init(&call->changed);
    return call;
}

static void call_free(struct rpc_call *call)
{
    covey_assert(call->out_head == NULL && call->hooks == NULL);
    if (call->of_stranger)
        atomic_fetch_sub_explicit(&rpc__stranger_calls, 1, memory_order_relaxed);
    if (call->auth != NULL)
        grpc_auth_context_release(call->auth);
    if (call->more >= 0)
        close(call->more);
    if (call->payload != NULL)
        grpc_byte_buffer_destroy(call->payload);
    if (call->unread != NULL)
        grpc_byte_buffer_destroy(call->unread);
    grpc_metadata_array_destroy(&call->metadata);
    grpc_metadata_array_destroy(&call->trailing);
    grpc_slice_unref(call->status_details);
    if (call->call != NULL)
        grpc_call_unref(call->call);
    rpc_channel_unref(call->channel);
    if (call->bunch_call != NULL)
        call__drop(call->bunch_call);
    free(call->last_error);
    free(call->description);
    free(call->finish_error);
    warning_texts_clear(&call->warnings);
    arena_clear(&call->arena);
    pthread_mutex_destroy(&call->lock);
    pthread_cond_destroy(&call->changed);
    free(call);
}

void call__hold(struct rpc_call *call)
{
    atomic_fetch_add_explicit(&call->refs, 1, memory_order_relaxed);
}

void call__drop(struct rpc_call *call)
{
    if (atomic_fetch_sub_explicit(&call->refs, 1, memory_order_acq_rel) == 1)
        call_free(call);
}

struct rpc_call *rpc_call_ref(struct rpc_call *call)
{
    atomic_fetch_add(&call->users, 1);
    call__hold(call);
    return call;
}

void rpc_call_unref(struct rpc_call *call)
{
    if (call == NULL)
        return;
    if (atomic_fetch_sub(&call->users, 1) == 1) {
        /* Nobody can end it any more: a forgotten call must not live on. */
        if (call->is_server) {
            struct error err;
            error_set(&err, STATUS_UNKNOWN, "the call was abandoned without a response");
            server__finish_raw(call, NULL, err.code, &err); /* ignored after rpc_finish, as usual */
        } else {
            rpc_cancel(call);
        }
    }
    call__drop(call);
}

ProtobufCMessage *rpc_call_request(struct rpc_call *call)
{
    return (ProtobufCMessage *)call->request;
}

bool rpc_call_is_grpc(const struct rpc_call *call)
{
    return !call->claimed || md_has(&call->metadata, GRPC_CALLER_KEY);
}

const struct method *rpc_call_method(const struct rpc_call *call)
{
    return call->method;
}

int64_t rpc_call_deadline_left_ms(const struct rpc_call *call)
{
    if (call->deadline_ms == INT64_MAX)
        return INT64_MAX;
    int64_t left = call->deadline_ms - time_mono_ms();
    return left > 0 ? left : 0;
}

bool rpc_call_cancelled(const struct rpc_call *call)
{
    struct rpc_call *c = (struct rpc_call *)call; /* the lock only */
    pthread_mutex_lock(&c->lock);
    bool cancelled = c->read_failed || (c->done && (c->is_server ? c->cancelled != 0 : c->status == GRPC_STATUS_CANCELLED));
    pthread_mutex_unlock(&c->lock);
    return cancelled;
}

/* ---- the end ---- */

void rpc_call_on_done(struct rpc_call *call, void (*fn)(struct rpc_call *call, void *ud), void *ud)
{
    struct done_hook *hook = xcalloc(1, sizeof(*hook));
    hook->fn = fn;
    hook->ud = ud;
    pthread_mutex_lock(&call->lock);
    bool now = call->done;
    if (!now) {
        hook->next = call->hooks;
        call->hooks = hook;
    }
    pthread_mutex_unlock(&call->lock);
    if (now) {
        fn(call, ud);
        free(hook);
    }
}

/* No more can be written: connection gone, cancelled, status or half close already on their way. */
static bool broken_locked(const struct rpc_call *call)
{
    return call->send_broken || call->finish_sent || call->closed || (call->done && (!call->is_server || call->cancelled != 0));
}

/* Unlocks; if the call is broken, first takes what waits and reports it as dropped. */
static void unlock_and_drop(struct rpc_call *call)
{
    struct outgoing *list = NULL;
    if (broken_locked(call)) {
        list = call->out_head;
        call->out_head = NULL;
        call->out_tail = &call->out_head;
        call->out_bytes = call->out_active != NULL ? call->out_active->size : 0;
    }
    pthread_mutex_unlock(&call->lock);
    while (list != NULL) {
        struct outgoing *next = list->next;
        if (list->done != NULL)
            list->done(list->ud, false);
        grpc_byte_buffer_destroy(list->buffer);
        free(list);
        list = next;
    }
}

void call__ended(struct rpc_call *call)
{
    pthread_mutex_lock(&call->lock);
    call->done = true;
    struct done_hook *hooks = call->hooks;
    call->hooks = NULL;
    pthread_cond_broadcast(&call->changed);
    unlock_and_drop(call);
    while (hooks != NULL) {
        struct done_hook *next = hooks->next;
        hooks->fn(call, hooks->ud);
        free(hooks);
        hooks = next;
    }
}

/* ---- writing ---- */

void call__send_locked(struct rpc_call *call)
{
    if (call->sending || broken_locked(call))
        return;
    struct outgoing *out = call->out_head;
    bool last = out == NULL || out->next == NULL;
    bool finish = call->is_server && call->finish_wanted && !call->finish_sent && last;
    bool close = !call->is_server && call->close_wanted && !call->closed && last;
    if (out == NULL && !finish && !close)
        return;

    grpc_op ops[4];
    size_t n = 0;
    struct md_list trailing = {0};
    grpc_slice details = grpc_empty_slice();
    memset(ops, 0, sizeof(ops));
    if (call->is_server && !call->initial_sent) {
        ops[n++].op = GRPC_OP_SEND_INITIAL_METADATA;
        call->initial_sent = true;
    }
    if (out != NULL) {
        call->out_head = out->next;
        if (call->out_head == NULL)
            call->out_tail = &call->out_head;
        call->out_active = out;
        ops[n].op = GRPC_OP_SEND_MESSAGE;
        ops[n++].data.send_message.send_message = out->buffer;
    }
    if (finish) {
        call->finish_sent = true;
        if (call->finish_status != STATUS_OK)
            rpc__error_to_md(call, &trailing);
        if (call->finish_error != NULL)
            details = grpc_slice_from_copied_string(call->finish_error->text);
        ops[n].op = GRPC_OP_SEND_STATUS_FROM_SERVER;
        ops[n].data.send_status_from_server.status = (grpc_status_code)call->finish_status;
        ops[n].data.send_status_from_server.status_details = &details;
        ops[n].data.send_status_from_server.trailing_metadata = trailing.items;
        ops[n++].data.send_status_from_server.trailing_metadata_count = trailing.count;
        if (call->unwatched) {
            call->unwatched = false;
            call->ends = true;
            ops[n].op = GRPC_OP_RECV_CLOSE_ON_SERVER;
            ops[n++].data.recv_close_on_server.cancelled = &call->cancelled;
        }
    }
    if (close) {
        call->closed = true;
        ops[n++].op = GRPC_OP_SEND_CLOSE_FROM_CLIENT;
    }
    call->sending = true;
    call__hold(call);
    grpc_call_error rc = grpc_call_start_batch(call->call, ops, n, tag_post(&call->send_tag), NULL);
    if (rc != GRPC_CALL_OK)
        core_panic(__FILE__, __LINE__, "write batch of %s refused: %s", call->method->path, grpc_call_error_to_string(rc));
    md_free(&trailing);
    grpc_slice_unref(details);
}

static void on_send(struct tag *tag, bool ok)
{
    struct rpc_call *call = CALL_OF(tag, send_tag);

    pthread_mutex_lock(&call->lock);
    struct outgoing *out = call->out_active;
    bool ends = call->ends;
    call->out_active = NULL;
    call->sending = false;
    if (out != NULL)
        call->out_bytes -= out->size;
    if (!ok)
        call->send_broken = true;
    pthread_cond_broadcast(&call->changed);
    call__send_locked(call);
    unlock_and_drop(call);
    if (out != NULL) {
        if (out->done != NULL)
            out->done(out->ud, ok);
        if (call->is_server)
            trim__after_response(out->size);
        grpc_byte_buffer_destroy(out->buffer);
        free(out);
    }
    if (ends)
        call__ended(call);
    call__drop(call);
}

static void on_end(struct tag *tag, bool ok)
{
    struct rpc_call *call = CALL_OF(tag, end_tag);
    (void)ok;
    call__ended(call);
    call__drop(call);
}

void call__watch_end(struct rpc_call *call)
{
    grpc_op op;

    pthread_mutex_lock(&call->lock);
    bool due = call->unwatched;
    call->unwatched = false;
    if (due) {
        memset(&op, 0, sizeof(op));
        op.op = GRPC_OP_RECV_CLOSE_ON_SERVER;
        op.data.recv_close_on_server.cancelled = &call->cancelled;
        call->end_tag.fn = on_end;
        call__hold(call);
        grpc_call_error rc = grpc_call_start_batch(call->call, &op, 1, tag_post(&call->end_tag), NULL);
        covey_assert(rc == GRPC_CALL_OK);
    }
    pthread_mutex_unlock(&call->lock);
}

static void push_locked(struct rpc_call *call, grpc_byte_buffer *buffer, void (*done)(void *ud, bool ok), void *ud)
{
    struct outgoing *out = xcalloc(1, sizeof(*out));
    out->buffer = buffer;
    out->size = grpc_byte_buffer_length(buffer) + sizeof(*out);
    out->done = done;
    out->ud = ud;
    *call->out_tail = out;
    call->out_tail = &out->next;
    call->out_bytes += out->size;
}

void call__send_raw(struct rpc_call *call, grpc_byte_buffer *buffer, void (*done)(void *ud, bool ok), void *ud)
{
    pthread_mutex_lock(&call->lock);
    push_locked(call, buffer, done, ud);
    call__send_locked(call);
    unlock_and_drop(call);
}

/* Why nothing can be sent any more. */
static int refuse_send(struct rpc_call *call, struct error *err)
{
    if (!call->is_server) {
        pthread_mutex_lock(&call->lock);
        bool done = call->done;
        pthread_mutex_unlock(&call->lock);
        if (done) {
            struct error status = ERROR_INIT;
            call__client_status(call, &status);
            if (status.code != STATUS_OK) {
                *err = status;
                return status.code;
            }
        }
    }
    return error_set(err, STATUS_CANCELLED, "the call has ended");
}

int call__send_buffer(struct rpc_call *call, grpc_byte_buffer *buffer, bool wait, struct error *err)
{
    size_t size = grpc_byte_buffer_length(buffer);
    int64_t until = call->deadline_ms == INT64_MAX ? INT64_MAX : call->deadline_ms + RPC_WAIT_SLACK_MS;
    int rc = STATUS_OK;
    pthread_mutex_lock(&call->lock);
    for (;;) {
        if (broken_locked(call) || call->done || call->finish_wanted || call->close_wanted) {
            rc = STATUS_CANCELLED;
            break;
        }
        if (call->out_bytes == 0 || call->out_bytes + size <= RPC_STREAM_QUEUE_BYTES_MAX)
            break;
        if (!wait) {
            rc = error_set(err, STATUS_RESOURCE_EXHAUSTED, "the peer reads too slowly: %zu bytes wait in the stream", call->out_bytes);
            break;
        }
        covey_assert(!rpc__on_queue_thread);
        if (!rpc__cond_wait(&call->changed, &call->lock, until)) {
            rc = error_set(err, STATUS_DEADLINE_EXCEEDED, "the peer did not read in time");
            break;
        }
    }
    if (rc == STATUS_OK) {
        push_locked(call, buffer, NULL, NULL);
        buffer = NULL;
        call__send_locked(call);
    }
    unlock_and_drop(call);
    if (buffer != NULL)
        grpc_byte_buffer_destroy(buffer);
    if (rc != STATUS_CANCELLED)
        return rc;
    rc = refuse_send(call, err);
    return !wait && rc == STATUS_RESOURCE_EXHAUSTED ? STATUS_CANCELLED : rc; /* who tries asks whether there will be room */
}

static int send_message(struct rpc_call *call, const ProtobufCMessage *message, bool wait, struct error *err)
{
    grpc_byte_buffer *buffer = rpc__pack(message, call->is_server, err);
    return buffer != NULL ? call__send_buffer(call, buffer, wait, err) : STATUS_RESOURCE_EXHAUSTED;
}

int rpc_send(struct rpc_call *call, const ProtobufCMessage *message, struct error *err)
{
    return send_message(call, message, true, err);
}

int rpc_try_send(struct rpc_call *call, const ProtobufCMessage *message, struct error *err)
{
    return send_message(call, message, false, err);
}

int rpc_half_close(struct rpc_call *call)
{
    covey_assert(!call->is_server);
    pthread_mutex_lock(&call->lock);
    call->close_wanted = true;
    call__send_locked(call);
    unlock_and_drop(call);
    return STATUS_OK;
}

/* A daemon that stopped has dropped a call on which this one depended. The client has not cancelled anything. A
 * unary write may have been carried out; other calls end as after a broken connection. */
static bool was_dropped(const struct rpc_call *call, int status, const struct error *err)
{
    return status == STATUS_CANCELLED && err != NULL && err->cause == CAUSE_UNSAID && call->method != NULL &&
           str_prefix(call->method->service, "covey.v1.");
}

void server__finish_raw(struct rpc_call *call, grpc_byte_buffer *buffer, int status, const struct error *err)
{
    struct error dropped;
    covey_assert(call->is_server);
    if (was_dropped(call, status, err)) {
        const bool is_unary = !call->method->client_streaming && !call->method->server_streaming;
        dropped = *err;
        status = dropped.code = call->method->write && is_unary ? STATUS_UNKNOWN : STATUS_UNAVAILABLE;
        err = &dropped;
    }
    if (call_stats__record(call, status))
        call_observer__finished(call, status, buffer);
    if (call->bunch != NULL) {
        call_batch__answer(call, buffer, status, err);
        return;
    }
    hold__connection(call);
    pthread_mutex_lock(&call->lock);
    if (!call->finish_wanted) {
        call->finish_wanted = true;
        call->finish_status = status;
        if (status != STATUS_OK && err != NULL) {
            call->finish_error = xmalloc(sizeof(*err));
            *call->finish_error = *err;
            refusal_narrow(call->finish_error, call->peer_member || call->method == NULL ? NULL : call->method->input, call->caller.restricted);
        }
        if (buffer != NULL && status == STATUS_OK) {
            push_locked(call, buffer, NULL, NULL);
            buffer = NULL;
        }
        call__send_locked(call);
        pthread_cond_broadcast(&call->changed);
    }
    unlock_and_drop(call);
    if (buffer != NULL)
        grpc_byte_buffer_destroy(buffer);
}

/* ---- the status ---- */

int rpc_status(struct rpc_call *call, struct error *err)
{
    covey_assert(!call->is_server);
    int64_t until = call->deadline_ms == INT64_MAX ? INT64_MAX : call->deadline_ms + RPC_WAIT_SLACK_MS;
    pthread_mutex_lock(&call->lock);
    bool callbacks = call->on_message != NULL || call->on_raw != NULL;
    bool in_time = true;
    while (!call->done && in_time) {
        if (!callbacks) { /* unread messages would hold the status back */
            if (call->unread != NULL)
                grpc_byte_buffer_destroy(call->unread);
            call->unread = NULL;
            call__read_locked(call);
        }
        covey_assert(!rpc__on_queue_thread);
        in_time = rpc__cond_wait(&call->changed, &call->lock, until);
    }
    bool done = call->done;
    pthread_mutex_unlock(&call->lock);
    if (!done) {
        rpc_cancel(call);
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "the call did not end in time");
    }
    struct error local = ERROR_INIT;
    call__client_status(call, &local);
    *err = local;
    return local.code;
}
