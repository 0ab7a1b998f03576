/* Relays a connection that was upgraded to another protocol (SFTP), as the `data` field of the method's messages. The
 * daemon's first message signals readiness; earlier errors are ordinary error responses.
 *
 * Runs on the connection's thread until the upgrade, and then on one blocking thread per direction. The call's
 * callbacks add data to a bounded queue under the lock. */
#include "request.h"
#include "websocket.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    TUNNELS_MAX = 200, /* concurrent tunnels; further requests get 503 */
    TUNNEL_PIECE_BYTES = 256 << 10,
};

struct tunnel {
    atomic_int refs; /* held by the request, the call's two callbacks, and the threads */
    struct rpc_call *call;
    int fd, tcp_fd; /* tcp_fd is for websocket_release */
    struct MHD_UpgradeResponseHandle *upgrade;
    struct buf early; /* data that arrived with the request's headers */

    pthread_mutex_t lock; /* protects the following */
    pthread_cond_t changed;
    struct request *request; /* the request to resume; NULL after the upgrade or the end of the request */
    bool ready, done;        /* the daemon's first message has arrived; no more messages will arrive */
    bool paused;
    struct buf answers;

    struct tunnel *next; /* protected by tunnels_lock */
};

static pthread_mutex_t tunnels_lock = PTHREAD_MUTEX_INITIALIZER;
static struct tunnel *tunnels; /* the tunnels that have a socket */
static unsigned tunnel_count;

static void tunnel_unref(struct tunnel *t)
{
    if (atomic_fetch_sub(&t->refs, 1) != 1) {
        return;
    }
    rpc_call_unref(t->call);
    buf_free(&t->early);
    buf_free(&t->answers);
    pthread_cond_destroy(&t->changed);
    pthread_mutex_destroy(&t->lock);
    free(t);
}

static void wake_locked(struct tunnel *t)
{
    if (t->request != NULL) {
        request_wake(t->request);
    }
    pthread_cond_broadcast(&t->changed);
}

/* ---- the call ---- */

static ProtobufCBinaryData *data_of(const ProtobufCMessage *message)
{
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(message->descriptor, "data");
    covey_assert(field != NULL && field->type == PROTOBUF_C_TYPE_BYTES);
    return (ProtobufCBinaryData *)((char *)message + field->offset);
}

static bool on_message(struct rpc_call *call, const ProtobufCMessage *message, void *ud)
{
    struct tunnel *t = ud;
    (void)call;
    pthread_mutex_lock(&t->lock);
    if (message == NULL) {
        t->done = true;
    } else if (t->ready) {
        const ProtobufCBinaryData *data = data_of(message);
        buf_add(&t->answers, data->data, data->len);
    }
    t->paused = !t->ready || t->answers.len > GATEWAY_EXPORT_PENDING_MAX; /* also paused until the upgrade completes */
    t->ready = t->ready || message != NULL;
    bool more = !t->paused && message != NULL;
    wake_locked(t);
    pthread_mutex_unlock(&t->lock);
    if (message == NULL) {
        tunnel_unref(t);
    }
    return more;
}

static void on_done(struct rpc_call *call, void *ud)
{
    struct tunnel *t = ud;
    (void)call;
    pthread_mutex_lock(&t->lock);
    t->done = t->done || !t->ready; /* a ready call may still deliver its last messages */
    wake_locked(t);
    pthread_mutex_unlock(&t->lock);
    tunnel_unref(t);
}

/* ---- the socket ---- */

/* Takes the queued data. Returns false when no more will arrive. */
static bool take_answers(struct tunnel *t, struct buf *out)
{
    pthread_mutex_lock(&t->lock);
    bool resume = t->paused;
    t->paused = false;
    pthread_mutex_unlock(&t->lock);
    if (resume) {
        rpc_read_resume(t->call);
    }
    pthread_mutex_lock(&t->lock);
    while (t->answers.len == 0 && !t->done) {
        pthread_cond_wait(&t->changed, &t->lock);
    }
    *out = t->answers;
    t->answers = (struct buf){0};
    pthread_mutex_unlock(&t->lock);
    return out->len > 0;
}

static void *send_answers(void *ud)
{
    struct tunnel *t = ud;
    struct buf answers;
    bool listens = true;
    while (take_answers(t, &answers)) {
        for (size_t done = 0; listens && done < answers.len;) {
            ssize_t n = send(t->fd, answers.data + done, answers.len - done, MSG_NOSIGNAL);
            listens = n > 0 || (n < 0 && errno == EINTR);
            done += n > 0 ? (size_t)n : 0;
        }
        buf_free(&answers);
        if (!listens) {
            rpc_cancel(t->call); /* later data is discarded until the call ends */
        }
    }
    shutdown(t->fd, SHUT_RDWR); /* ends the other thread */
    return NULL;
}

static bool pass_on(struct tunnel *t, const void *data, size_t len)
{
    const struct method *method = rpc_call_method(t->call);
    ProtobufCMessage *message = xmalloc(method->input->sizeof_message);
    protobuf_c_message_init(method->input, message);
    *data_of(message) = (ProtobufCBinaryData){len, (uint8_t *)(uintptr_t)data};
    int status = rpc_send(t->call, message, ERROR_IGNORED);
    free(message);
    return status == STATUS_OK;
}

static void leave_list(struct tunnel *t)
{
    pthread_mutex_lock(&tunnels_lock);
    struct tunnel **at = &tunnels;
    while (*at != t) {
        at = &(*at)->next;
    }
    *at = t->next;
    tunnel_count--;
    pthread_mutex_unlock(&tunnels_lock);
}

static void *tunnel_main(void *ud)
{
    struct tunnel *t = ud;
    pthread_t sender;
    char *data = xmalloc(TUNNEL_PIECE_BYTES);
    int flags = fcntl(t->fd, F_GETFL);
    bool sends = flags >= 0 && fcntl(t->fd, F_SETFL, flags & ~O_NONBLOCK) == 0 &&
                 pthread_create(&sender, NULL, send_answers, t) == 0;
    bool open = sends && (t->early.len == 0 || pass_on(t, t->early.data, t->early.len));
    while (open) {
        ssize_t n = recv(t->fd, data, TUNNEL_PIECE_BYTES, 0);
        open = n > 0 ? pass_on(t, data, (size_t)n) : n < 0 && errno == EINTR;
    }
    free(data);
    if (sends) {
        rpc_half_close(t->call); /* the daemon answers the pending requests and ends the call */
        pthread_join(sender, NULL);
    } else {
        log_warn("gateway.tunnel", "text=\"no thread could be started\"");
        rpc_cancel(t->call);
        rpc_read_resume(t->call);
    }
    leave_list(t);
    websocket_release(t->upgrade, t->tcp_fd);
    tunnel_unref(t);
    return NULL;
}

static void on_upgrade(void *cls, struct MHD_Connection *connection, void *context, const char *early, size_t early_len,
                       MHD_socket fd, struct MHD_UpgradeResponseHandle *handle)
{
    struct tunnel *t = cls;
    const struct request *r = context;
    pthread_t thread;
    pthread_attr_t detached;
    t->fd = fd;
    t->tcp_fd = websocket_tcp(r, connection);
    t->upgrade = handle;
    upgrade_make_room(handle, r->peer);
    if (early_len > 0) {
        buf_add(&t->early, early, early_len);
    }
    pthread_mutex_lock(&t->lock);
    t->request = NULL;
    pthread_mutex_unlock(&t->lock);
    pthread_mutex_lock(&tunnels_lock);
    t->next = tunnels;
    tunnels = t;
    tunnel_count++;
    pthread_mutex_unlock(&tunnels_lock);
    atomic_fetch_add(&t->refs, 1);
    pthread_attr_init(&detached);
    pthread_attr_setdetachstate(&detached, PTHREAD_CREATE_DETACHED);
    if (pthread_create(&thread, &detached, tunnel_main, t) != 0) {
        core_oom();
    }
    pthread_attr_destroy(&detached);
}

void tunnels_close_all(void)
{
    pthread_mutex_lock(&tunnels_lock);
    for (struct tunnel *t = tunnels; t != NULL; t = t->next) {
        rpc_cancel(t->call);
        shutdown(t->fd, SHUT_RDWR);
    }
    pthread_mutex_unlock(&tunnels_lock);
}

/* ---- the request ---- */

static void on_gone(struct request *r)
{
    const struct tunnel *t = r->state;
    rpc_cancel(t->call);
}

static int open_call(struct request *r, struct error *err)
{
    const struct method *method = r->match.route->method;
    ProtobufCMessage *first = NULL;
    struct call_metadata metadata;
    struct rpc_options options = request_options(r, &metadata);
    options.timeout_ms = -1;
    struct rpc_call *call = bind_message(r, &first, err) != STATUS_OK
                                ? NULL
                                : rpc_open(gateway_channel(), method->service, method->name, NULL, &options, err);
    if (call == NULL) {
        return (int)err->code;
    }
    struct tunnel *t = xcalloc(1, sizeof(*t));
    atomic_init(&t->refs, 3);
    t->call = call;
    t->request = r;
    t->fd = t->tcp_fd = -1;
    pthread_mutex_init(&t->lock, NULL);
    pthread_cond_init(&t->changed, NULL);
    r->state = t;
    watch_add(r, on_gone);
    rpc_on_message(call, on_message, t);
    rpc_call_on_done(call, on_done, t);
    if (rpc_try_send(call, first, err) != STATUS_OK) {
        rpc_cancel(call); /* the call's status has the reason */
    }
    return STATUS_OK;
}

static void begin(struct request *r)
{
    struct error err = ERROR_INIT;
    const char *wanted = request_header(r, "Upgrade");
    pthread_mutex_lock(&tunnels_lock);
    bool room = tunnel_count < TUNNELS_MAX;
    pthread_mutex_unlock(&tunnels_lock);
    if (wanted == NULL || strcasecmp(wanted, r->handler->name) != 0) {
        answer_error(r, 400, "Missing or invalid upgrade header");
    } else if (!room || gateway_draining()) {
        answer_error(r, 503, "Too many connections of this kind are open");
    } else if (open_call(r, &err) != STATUS_OK) {
        answer_status(r, &err);
    }
}

static enum MHD_Result switch_protocol(struct request *r, struct tunnel *t)
{
    struct MHD_Response *response = MHD_create_response_for_upgrade(on_upgrade, t);
    if (response == NULL) {
        core_oom();
    }
    enum MHD_Result result = MHD_add_response_header(response, "Upgrade", r->handler->name) == MHD_YES
                                 ? MHD_queue_response(r->connection, MHD_HTTP_SWITCHING_PROTOCOLS, response)
                                 : MHD_NO;
    MHD_destroy_response(response);
    return result;
}

static enum MHD_Result open_tunnel(struct request *r)
{
    struct error err = ERROR_INIT;
    struct tunnel *t = r->state;
    if (t == NULL) {
        begin(r);
        if (r->http != 0) {
            return answer_send(r);
        }
        request_suspend(r);
        return MHD_YES;
    }
    pthread_mutex_lock(&t->lock);
    bool ready = t->ready, done = t->done;
    pthread_mutex_unlock(&t->lock);
    if (!ready && !done) {
        request_suspend(r);
        return MHD_YES;
    }
    watch_remove(r);
    if (ready) {
        connection_judged(r, STATUS_OK, NULL);
        return switch_protocol(r, t);
    }
    if (rpc_status(t->call, &err) == STATUS_OK) {
        answer_error(r, 500, "the stream was closed before it was ready");
    } else {
        answer_status(r, &err);
    }
    return answer_send(r);
}

static void end(struct request *r)
{
    struct tunnel *t = r->state;
    if (t == NULL) {
        return;
    }
    r->state = NULL;
    watch_remove(r);
    pthread_mutex_lock(&t->lock);
    bool upgraded = t->upgrade != NULL;
    t->request = NULL;
    pthread_mutex_unlock(&t->lock);
    if (!upgraded) {
        rpc_cancel(t->call);
        rpc_read_resume(t->call);
    }
    tunnel_unref(t);
}

const struct handler handler_sftp = {.name = "sftp", .run = open_tunnel, .close = end};
