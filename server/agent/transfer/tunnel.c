/* See tunnel.h. One thread serves each direction. QEMU takes what it has written as sent, so the data in gRPC's queues
 * would lengthen the guest's pause. A window therefore limits the data in flight. */
#include "tunnel.h"

#include "covey/internal/v1/machine_stream.pb-c.h"
#include "proto/rpc/bytes.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/worker.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

typedef Covey__Internal__V1__TunnelFrame Frame;

enum {
    WINDOW_BYTES = 4 << 20, /* below RPC_STREAM_QUEUE_BYTES_MAX, so that sending never blocks */
    REPORT_BYTES = WINDOW_BYTES / 4,
    SOCKET_BYTES = RPC_BYTES_MAX,
};

struct tunnel {
    struct rpc_call *call;
    int socket;
    struct tunnel_hook hook;
    pthread_t sender, receiver;
    bool has_sender;
    struct waitable_lock lock; /* protects the rest */
    int64_t in_flight;
    bool ended;
    bool call_ended; /* set together with `ended`; otherwise a socket has ended */
};

static void enlarge_buffer(int socket)
{
    const int size = SOCKET_BYTES;
    setsockopt(socket, SOL_SOCKET, SO_SNDBUFFORCE, &size, sizeof size); /* the default works, but is slower */
}

int tunnel__make_pair(int *ours, int *theirs, struct error *err)
{
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0) {
        return error_errno(err, errno, "Failed to create a socket pair");
    }
    enlarge_buffer(pair[1]);
    *ours = pair[0];
    *theirs = pair[1];
    return STATUS_OK;
}

/* ---- from the socket ---- */

/* Returns false if the tunnel has ended. */
static bool await_window(struct tunnel *tunnel, size_t sent)
{
    pthread_mutex_lock(&tunnel->lock.mutex);
    tunnel->in_flight += (int64_t)sent;
    while (tunnel->in_flight >= WINDOW_BYTES && !tunnel->ended) {
        pthread_cond_wait(&tunnel->lock.changed, &tunnel->lock.mutex);
    }
    const bool open = !tunnel->ended;
    pthread_mutex_unlock(&tunnel->lock.mutex);
    return open;
}

/* Returns how many bytes can be read without waiting, or 0 at the end. */
static size_t await_input(int socket)
{
    struct pollfd input = {socket, POLLIN, 0};
    int count = 0;
    while (poll(&input, 1, -1) < 0 && errno == EINTR) {
    }
    if (ioctl(socket, FIONREAD, &count) < 0) {
        return 0;
    }
    return count < RPC_BYTES_MAX ? (size_t)count : RPC_BYTES_MAX;
}

static void *run_sender(void *ud)
{
    struct tunnel *tunnel = ud;
    for (size_t sent = 0; await_window(tunnel, sent);) {
        const size_t count = await_input(tunnel->socket);
        if (count == 0 || rpc_send_from(tunnel->call, tunnel->socket, count, &sent, ERROR_IGNORED) != STATUS_OK) {
            break;
        }
        if (tunnel->hook.run != NULL) {
            tunnel->hook.run(tunnel->hook.ud);
        }
    }
    Frame last = COVEY__INTERNAL__V1__TUNNEL_FRAME__INIT;
    rpc_send(tunnel->call, &last.base, ERROR_IGNORED); /* the receiver reports a failed call */
    return NULL;
}

/* ---- to the socket ---- */

static void widen_window(struct tunnel *tunnel, int64_t delivered)
{
    pthread_mutex_lock(&tunnel->lock.mutex);
    tunnel->in_flight -= delivered;
    pthread_cond_broadcast(&tunnel->lock.changed);
    pthread_mutex_unlock(&tunnel->lock.mutex);
}

/* Sets *written to the bytes that have reached the socket, or to -1 if either side's socket has ended. */
static int receive_frame(struct tunnel *tunnel, struct arena *arena, ssize_t *written, struct error *err)
{
    ProtobufCMessage *message = NULL;
    if (rpc_recv_to(tunnel->call, tunnel->socket, &message, written, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Frame *frame = (const Frame *)message;
    if (frame != NULL && frame->delivered > 0) {
        widen_window(tunnel, frame->delivered);
    } else if (frame != NULL) {
        const bool passed =
            frame->data.len > 0 && worker__write(tunnel->socket, frame->data.data, frame->data.len) >= 0;
        *written = passed ? (ssize_t)frame->data.len : -1;
    }
    return STATUS_OK;
}

static void *run_receiver(void *ud)
{
    struct tunnel *tunnel = ud;
    struct error why = ERROR_INIT;
    struct arena arena;
    Frame report = COVEY__INTERNAL__V1__TUNNEL_FRAME__INIT;
    arena_init(&arena);
    for (ssize_t written = 0; receive_frame(tunnel, &arena, &written, &why) == STATUS_OK && written >= 0;) {
        arena_clear(&arena);
        report.delivered += written;
        if (report.delivered >= REPORT_BYTES) {
            rpc_send(tunnel->call, &report.base, ERROR_IGNORED); /* the next read reports a failed call */
            report.delivered = 0;
        }
    }
    arena_clear(&arena);
    pthread_mutex_lock(&tunnel->lock.mutex);
    tunnel->ended = true;
    tunnel->call_ended = why.code != STATUS_OK;
    pthread_cond_broadcast(&tunnel->lock.changed);
    pthread_mutex_unlock(&tunnel->lock.mutex);
    shutdown(tunnel->socket, SHUT_RDWR);
    return NULL;
}

/* ---- the tunnel ---- */

static void free_tunnel(struct tunnel *tunnel)
{
    close(tunnel->socket);
    rpc_call_unref(tunnel->call);
    waitable_lock_destroy(&tunnel->lock);
    free(tunnel);
}

struct tunnel *tunnel__start(struct rpc_call *call, int socket, struct tunnel_hook hook, struct error *err)
{
    struct tunnel *tunnel = xcalloc(1, sizeof *tunnel);
    tunnel->call = rpc_call_ref(call);
    tunnel->socket = socket;
    tunnel->hook = hook;
    waitable_lock_init(&tunnel->lock);
    enlarge_buffer(socket);
    int reason = fcntl(socket, F_SETFL, 0) < 0 ? errno : pthread_create(&tunnel->receiver, NULL, run_receiver, tunnel);
    if (reason != 0) {
        free_tunnel(tunnel);
    } else if ((reason = pthread_create(&tunnel->sender, NULL, run_sender, tunnel)) != 0) {
        tunnel__destroy(tunnel);
    } else {
        tunnel->has_sender = true;
        return tunnel;
    }
    error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(reason));
    return NULL;
}

void tunnel__wait(struct tunnel *tunnel)
{
    enum { LOOK_MS = 1000 };
    pthread_mutex_lock(&tunnel->lock.mutex);
    while (!tunnel->ended && !rpc_call_cancelled(tunnel->call)) { /* the receiver may be blocked on the socket */
        waitable_lock_wait(&tunnel->lock, LOOK_MS);
    }
    pthread_mutex_unlock(&tunnel->lock.mutex);
}

bool tunnel__has_ended(struct tunnel *tunnel)
{
    pthread_mutex_lock(&tunnel->lock.mutex);
    const bool ended = tunnel->ended;
    pthread_mutex_unlock(&tunnel->lock.mutex);
    return ended;
}

int tunnel__check(struct tunnel *tunnel, struct error *err)
{
    struct error why = ERROR_INIT;
    if (!tunnel__has_ended(tunnel) || !tunnel->call_ended || rpc_status(tunnel->call, &why) != STATUS_UNAVAILABLE) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_UNAVAILABLE, "The connection to the target was lost: %s", why.text);
}

void tunnel__destroy(struct tunnel *tunnel)
{
    if (tunnel == NULL) {
        return;
    }
    shutdown(tunnel->socket, SHUT_RDWR);
    rpc_cancel(tunnel->call);
    pthread_join(tunnel->receiver, NULL);
    if (tunnel->has_sender) {
        pthread_join(tunnel->sender, NULL);
    }
    free_tunnel(tunnel);
}
