/* Reads a call's messages, for a waiting thread or for a callback.
 *
 * Threads are as in call.c. gRPC allows one read at a time per call; `unread` holds a message that has not been taken
 * yet. */
#include "call_observer.h"
#include "rpc_private.h"

#include <string.h>

void call__read_locked(struct rpc_call *call)
{
    if (call->reading || call->read_end)
        return;
    grpc_op op;
    memset(&op, 0, sizeof(op));
    op.op = GRPC_OP_RECV_MESSAGE;
    op.data.recv_message.recv_message = &call->incoming;
    call->reading = true;
    call__hold(call);
    grpc_call_error rc = grpc_call_start_batch(call->call, &op, 1, tag_post(&call->recv_tag), NULL);
    if (rc != GRPC_CALL_OK)
        core_panic(__FILE__, __LINE__, "read batch of %s refused: %s", call->method->path,
                   grpc_call_error_to_string(rc));
}

void call__read_ahead(struct rpc_call *call)
{
    pthread_mutex_lock(&call->lock);
    if (call->unread == NULL)
        call__read_locked(call);
    pthread_mutex_unlock(&call->lock);
}

static const ProtobufCMessageDescriptor *incoming_type(const struct rpc_call *call)
{
    return call->is_server ? call->method->input : call->method->output;
}

/* Ends the call because of an invalid message. */
static void refuse_message(struct rpc_call *call, const struct error *err)
{
    if (call->is_server)
        rpc_finish(call, NULL, err->code, err);
    else
        grpc_call_cancel_with_status(call->call, GRPC_STATUS_INTERNAL, err->text, NULL);
}

/* Decodes a message. Returns NULL if it is malformed, or if it is the first of a client stream and fails the scope
 * check. */
static ProtobufCMessage *take_message(struct rpc_call *call, grpc_byte_buffer *buffer, struct arena *arena,
                                      struct error *err)
{
    call_observer__first_message(call, buffer);
    ProtobufCMessage *message = call->is_server && !call->heard
                                    ? server__unpack_first(call, buffer, arena, err)
                                    : rpc__unpack(incoming_type(call), buffer, !call->is_server, arena, err);
    grpc_byte_buffer_destroy(buffer);
    if (message == NULL || !call->is_server || call->heard)
        return message;
    call->heard = true;
    return scope__check(call, message, err) == STATUS_OK ? message : NULL;
}

/* Passes one message, or NULL at the end, to the callback. Returns whether to continue reading. */
static bool deliver(struct rpc_call *call, grpc_byte_buffer *buffer)
{
    if (call->on_raw != NULL)
        return call->on_raw(call, buffer, call->on_message_ud);
    if (buffer == NULL)
        return call->on_message(call, NULL, call->on_message_ud);
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    ProtobufCMessage *message = take_message(call, buffer, &arena, &err);
    bool more = true;
    if (message != NULL)
        more = call->on_message(call, message, call->on_message_ud);
    else
        refuse_message(call, &err); /* the next read reports the end */
    arena_clear(&arena);
    return more;
}

/* Called with the lock held; releases it. */
static void deliver_and_go_on(struct rpc_call *call, grpc_byte_buffer *buffer)
{
    bool end = buffer == NULL;
    if (end && call->end_told) {
        pthread_mutex_unlock(&call->lock);
        return;
    }
    call->end_told = end;
    call->in_callback = true;
    call->resume_wanted = false;
    pthread_mutex_unlock(&call->lock);
    bool more = deliver(call, buffer);
    pthread_mutex_lock(&call->lock);
    call->in_callback = false;
    if (more || call->resume_wanted)
        call__read_locked(call);
    else
        call->read_paused = !end;
    pthread_mutex_unlock(&call->lock);
}

void call__on_recv(struct tag *tag, bool ok)
{
    struct rpc_call *call = CALL_OF(tag, recv_tag);
    struct error err = ERROR_INIT;

    /* This thread owns `incoming` until `reading` is cleared. */
    if (ok && call->is_server && server__inflate(call, &call->incoming, &err) != STATUS_OK) {
        refuse_message(call, &err);
        ok = false;
    }
    pthread_mutex_lock(&call->lock);
    grpc_byte_buffer *buffer = call->incoming;
    call->incoming = NULL;
    call->reading = false;
    if (!ok && buffer != NULL) {
        grpc_byte_buffer_destroy(buffer);
        buffer = NULL;
    }
    if (buffer == NULL) {
        call->read_end = true;
        /* A cancellation may show here before the call closes, and must not be mistaken for the peer's half close. */
        call->read_failed = call->is_server && (!ok || grpc_call_failed_before_recv_message(call->call) != 0);
    }
    if (call->on_message != NULL || call->on_raw != NULL) {
        deliver_and_go_on(call, buffer);
    } else {
        call->unread = buffer;
        pthread_cond_broadcast(&call->changed);
        pthread_mutex_unlock(&call->lock);
    }
    call__drop(call);
}

static void start_callbacks_locked(struct rpc_call *call)
{
    grpc_byte_buffer *buffer = call->unread;
    call->unread = NULL;
    if (buffer != NULL || (call->read_end && !call->reading)) {
        deliver_and_go_on(call, buffer);
        return;
    }
    call__read_locked(call);
    pthread_mutex_unlock(&call->lock);
}

void rpc_on_message(struct rpc_call *call, bool (*fn)(struct rpc_call *call, const ProtobufCMessage *message, void *ud),
                    void *ud)
{
    pthread_mutex_lock(&call->lock);
    call->on_message = fn;
    call->on_message_ud = ud;
    start_callbacks_locked(call);
}

void call__on_raw(struct rpc_call *call, bool (*fn)(struct rpc_call *call, grpc_byte_buffer *buffer, void *ud),
                  void *ud)
{
    pthread_mutex_lock(&call->lock);
    call->on_raw = fn;
    call->on_message_ud = ud;
    start_callbacks_locked(call);
}

void rpc_read_resume(struct rpc_call *call)
{
    pthread_mutex_lock(&call->lock);
    if (call->read_paused) {
        call->read_paused = false;
        call__read_locked(call);
    } else if (call->in_callback) {
        call->resume_wanted = true;
    }
    pthread_mutex_unlock(&call->lock);
}

/* Returns why no message follows: the final status for a client call, or the end of input for a server call. */
static int end_of_messages(struct rpc_call *call, struct error *err)
{
    if (!call->is_server) {
        int rc = rpc_status(call, err);
        if (rc != STATUS_OK)
            return rc;
        return error_set(err, STATUS_OUT_OF_RANGE, "end of the stream");
    }
    if (rpc_call_cancelled(call))
        return error_set(err, STATUS_CANCELLED, "the call was cancelled");
    return error_set(err, STATUS_OUT_OF_RANGE, "end of the stream");
}

/* Waits for the next message or the end, and takes it. */
static int take_unread(struct rpc_call *call, int64_t until, grpc_byte_buffer **buffer, struct error *err)
{
    covey_assert(!rpc__on_queue_thread);
    pthread_mutex_lock(&call->lock);
    covey_assert(call->on_message == NULL && call->on_raw == NULL);
    bool in_time = true;
    while (call->unread == NULL && !call->read_end && in_time) {
        call__read_locked(call);
        in_time = rpc__cond_wait(&call->changed, &call->lock, until);
    }
    *buffer = call->unread;
    call->unread = NULL;
    call->read_end = call->read_end || call->single;
    bool end = call->read_end;
    pthread_mutex_unlock(&call->lock);
    if (*buffer != NULL)
        return STATUS_OK;
    return end ? end_of_messages(call, err)
               : error_set(err, STATUS_DEADLINE_EXCEEDED, "timed out waiting for a message");
}

static int64_t last_wait(const struct rpc_call *call)
{
    return call->deadline_ms == INT64_MAX ? INT64_MAX : call->deadline_ms + RPC_WAIT_SLACK_MS;
}

int call__peek(struct rpc_call *call, ProtobufCMessage **message, int64_t wait_ms, struct error *err)
{
    int64_t until = time_mono_ms() + wait_ms, last = last_wait(call);
    grpc_byte_buffer *buffer = NULL;
    *message = NULL;
    if (take_unread(call, until < last ? until : last, &buffer, err) != STATUS_OK)
        return err->code;
    call_observer__first_message(call, buffer);
    *message = server__unpack_first(call, buffer, &call->arena, err);
    pthread_mutex_lock(&call->lock);
    call->unread = buffer; /* no other thread reads yet */
    call->single = md_has(&call->metadata, SINGLE_MESSAGE_KEY);
    pthread_mutex_unlock(&call->lock);
    return *message != NULL ? scope__check(call, *message, err) : (int)err->code;
}

bool call__take_as_payload(struct rpc_call *call)
{
    pthread_mutex_lock(&call->lock);
    if (call->single) {
        call->payload = call->unread;
        call->unread = NULL;
    }
    const bool taken = call->single;
    pthread_mutex_unlock(&call->lock);
    return taken;
}

int call__take(struct rpc_call *call, grpc_byte_buffer **buffer, struct error *err)
{
    return take_unread(call, last_wait(call), buffer, err);
}

int rpc_recv(struct rpc_call *call, ProtobufCMessage **message, struct arena *arena, struct error *err)
{
    grpc_byte_buffer *buffer = NULL;
    *message = NULL;
    return call__take(call, &buffer, err) == STATUS_OK ? call__open(call, buffer, message, arena, err) : (int)err->code;
}

int call__open(struct rpc_call *call, grpc_byte_buffer *buffer, ProtobufCMessage **message, struct arena *arena,
               struct error *err)
{
    struct error local = ERROR_INIT;
    *message = take_message(call, buffer, arena, &local);
    if (*message != NULL)
        return STATUS_OK;
    refuse_message(call, &local);
    *err = local;
    return local.code;
}
