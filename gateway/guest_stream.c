/* Streams the guest socket's events to clients without WebSocket, as an endless response with one JSON object per line.
 * A slow client is waited for; the daemon ends the watch when too many events are pending.
 *
 * Runs on the connection's thread. The call's callbacks add lines to a bounded queue under the lock. */
#include "covey/v1/event.pb-c.h"
#include "request.h"
#include <stdlib.h>
#include <string.h>

enum { STREAM_BLOCK_BYTES = 16 << 10 };

struct stream {
    atomic_int refs; /* held by the request, the response, and the call's two callbacks */
    struct rpc_call *call;

    pthread_mutex_t lock; /* protects the following */
    struct request *request;
    bool stands, ended, paused;
    struct buf lines;
};

static void stream_unref(struct stream *stream)
{
    if (atomic_fetch_sub(&stream->refs, 1) != 1)
        return;
    rpc_call_unref(stream->call);
    buf_free(&stream->lines);
    pthread_mutex_destroy(&stream->lock);
    free(stream);
}

static void wake_locked(struct stream *stream)
{
    if (stream->request != NULL)
        request_wake(stream->request);
}

static bool on_event(struct rpc_call *call, const ProtobufCMessage *message, void *ud)
{
    struct stream *stream = ud;
    (void)call;
    if (message == NULL) {
        stream_unref(stream);
        return false;
    }
    pthread_mutex_lock(&stream->lock);
    if (stream->stands && stream->request != NULL) {
        codec_to_json(message, &stream->lines);
        buf_puts(&stream->lines, "\n");
    }
    stream->stands = true; /* the first message only confirms the watch */
    stream->paused = stream->request != NULL && stream->lines.len > GATEWAY_EXPORT_PENDING_MAX;
    bool more = !stream->paused;
    wake_locked(stream);
    pthread_mutex_unlock(&stream->lock);
    return more;
}

static void on_done(struct rpc_call *call, void *ud)
{
    struct stream *stream = ud;
    (void)call;
    pthread_mutex_lock(&stream->lock);
    stream->ended = true;
    wake_locked(stream);
    pthread_mutex_unlock(&stream->lock);
    stream_unref(stream);
}

static void on_gone(struct request *r)
{
    const struct stream *stream = r->state;
    rpc_cancel(stream->call);
}

static ssize_t on_read(void *cls, uint64_t pos, char *out, size_t max)
{
    struct stream *stream = cls;
    struct request *idle = NULL;
    ssize_t n = 0;
    (void)pos;
    pthread_mutex_lock(&stream->lock);
    if (stream->lines.len > 0) {
        size_t len = stream->lines.len < max ? stream->lines.len : max;
        memcpy(out, stream->lines.data, len);
        stream->lines.len -= len;
        memmove(stream->lines.data, stream->lines.data + len, stream->lines.len);
        n = (ssize_t)len;
    } else if (stream->ended) {
        n = MHD_CONTENT_READER_END_OF_STREAM;
    } else {
        idle = stream->request;
    }
    bool resume = stream->paused && stream->lines.len < GATEWAY_EXPORT_PENDING_MAX / 2;
    if (resume)
        stream->paused = false;
    pthread_mutex_unlock(&stream->lock);
    if (resume)
        rpc_read_resume(stream->call);
    if (idle != NULL)
        request_suspend(idle);
    return n;
}

static void on_free(void *cls)
{
    stream_unref(cls);
}

static enum MHD_Result send_stream(struct request *r, struct stream *stream)
{
    atomic_fetch_add(&stream->refs, 1);
    struct MHD_Response *response =
        MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, STREAM_BLOCK_BYTES, on_read, stream, on_free);
    if (response == NULL)
        core_oom();
    /* Send the lines without chunked encoding, which simple clients do not understand. */
    bool ok = MHD_set_response_options(response, MHD_RF_HTTP_1_0_COMPATIBLE_STRICT, MHD_RO_END) == MHD_YES &&
              MHD_add_response_header(response, "Content-Type", "application/json") == MHD_YES &&
              MHD_add_response_header(response, "X-Content-Type-Options", "nosniff") == MHD_YES;
    enum MHD_Result rc = ok ? MHD_queue_response(r->connection, 200, response) : MHD_NO;
    MHD_destroy_response(response);
    return rc;
}

static int open_stream(struct request *r, struct error *err)
{
    struct rpc_call *call = guest_watch(r, err);
    if (call == NULL)
        return err->code;
    struct stream *stream = xcalloc(1, sizeof(*stream));
    atomic_init(&stream->refs, 3);
    stream->call = call;
    stream->request = r;
    pthread_mutex_init(&stream->lock, NULL);
    r->state = stream;
    watch_add(r, on_gone);
    rpc_on_message(call, on_event, stream);
    rpc_call_on_done(call, on_done, stream);
    return STATUS_OK;
}

static enum MHD_Result open_event_stream(struct request *r)
{
    struct stream *stream = r->state;
    struct error err = ERROR_INIT;
    if (stream == NULL && open_stream(r, &err) != STATUS_OK) {
        answer_status(r, &err);
        return answer_send(r);
    }
    if (stream == NULL) {
        request_suspend(r);
        return MHD_YES;
    }
    pthread_mutex_lock(&stream->lock);
    bool stands = stream->stands, ended = stream->ended;
    pthread_mutex_unlock(&stream->lock);
    if (stands)
        return send_stream(r, stream);
    if (!ended) {
        request_suspend(r);
        return MHD_YES;
    }
    rpc_status(stream->call, &err);
    answer_status(r, &err);
    return answer_send(r);
}

static void end(struct request *r)
{
    struct stream *stream = r->state;
    if (stream == NULL)
        return;
    watch_remove(r);
    r->state = NULL;
    pthread_mutex_lock(&stream->lock);
    stream->request = NULL;
    stream->paused = false;
    pthread_mutex_unlock(&stream->lock);
    rpc_cancel(stream->call);
    rpc_read_resume(stream->call);
    stream_unref(stream);
}

const struct handler handler_guest_stream = {.name = "guest-events", .run = open_event_stream, .close = end};
