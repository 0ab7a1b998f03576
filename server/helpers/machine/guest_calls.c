/* The supervisor's own requests to the guest agent. */
#include "guest.h"
#include <errno.h>
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    ANSWER_BYTES_MAX = 512 << 10, /* the state of about 1,000 interfaces; the daemon must be able to receive it */
    LARGE_ANSWER_BYTES = 32 << 10,
};

struct guest_call {
    uv_poll_t poll;
    uv_timer_t timer;
    int open_handles;
    struct buf request;
    size_t sent;
    struct lines answers;
    guest_call_done *done;
    void *ud;
};

static void on_closed(uv_handle_t *handle)
{
    struct guest_call *call = handle->data;
    if (--call->open_handles > 0) {
        return;
    }
    const bool large = call->answers.text.cap > LARGE_ANSWER_BYTES || call->request.len > LARGE_ANSWER_BYTES;
    close(call->answers.fd);
    buf_free(&call->answers.text);
    buf_free(&call->request);
    free(call);
    if (large) {
        malloc_trim(0);
    }
}

void guest_call__cancel(struct guest_call **call)
{
    if (*call != NULL) {
        uv_close((uv_handle_t *)&(*call)->poll, on_closed);
        uv_close((uv_handle_t *)&(*call)->timer, on_closed);
    }
    *call = NULL;
}

static void finish(struct guest_call *call, const json_t *answer, const struct error *err)
{
    call->done(call->ud, answer, err);
    guest_call__cancel(&call);
}

static void on_timeout(uv_timer_t *timer)
{
    struct error err = ERROR_INIT;
    if (supervisor_guest_runs()) {
        error_set(&err, STATUS_DEADLINE_EXCEEDED, GUEST_SILENT);
        finish(timer->data, NULL, &err);
    }
}

static void on_ready(uv_poll_t *poll, int status, int events);

static void send_request(struct guest_call *call)
{
    const ssize_t count = send(call->answers.fd, call->request.data + call->sent, call->request.len - call->sent,
                               MSG_DONTWAIT | MSG_NOSIGNAL);
    if (count >= 0) {
        call->sent += (size_t)count;
    } else if (errno != EAGAIN && errno != EINTR) {
        call->sent = call->request.len; /* the answer or its absence shows why */
    }
    if (call->sent == call->request.len) {
        uv_poll_start(&call->poll, UV_READABLE, on_ready);
    }
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
    struct guest_call *call = poll->data;
    struct error err = ERROR_INIT;
    if (call->sent < call->request.len) {
        send_request(call);
    }
    json_t *answer = lines_next(&call->answers);
    if (answer != NULL) {
        finish(call, guest_reports__status(answer, &err) == STATUS_OK ? answer : NULL, &err);
    } else if (call->answers.ended || status < 0) {
        if (call->answers.invalid) {
            error_set(&err, STATUS_INTERNAL, GUEST_INVALID);
        } else if (call->request.len > 0) {
            error_set(&err, STATUS_UNAVAILABLE, GUEST_LOST);
        }
        finish(call, NULL, &err);
    }
    json_decref(answer);
}

/* Returns this side of the call's stream, or -1. */
static int open_stream(const char *service, struct error *err)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) < 0) {
        error_errno(err, errno, "Failed to create a socket");
        return -1;
    }
    if (guest__open(service, &ends[1], 1, err) != STATUS_OK) {
        close(ends[0]);
        return -1;
    }
    return ends[0];
}

struct guest_call *guest_call__start(const char *service, json_t *request, int64_t timeout_ms, guest_call_done *done,
                                     void *ud, struct error *err)
{
    struct guest_call *call = xcalloc(1, sizeof *call);
    char *text = json_dumps(request, JSON_COMPACT);
    json_decref(request);
    const int fd = open_stream(service, err);
    if (fd < 0 || uv_poll_init(uv_default_loop(), &call->poll, fd) != 0) {
        if (fd >= 0) {
            error_set(err, STATUS_INTERNAL, "Failed to watch a call of the agent");
            close(fd);
        }
        free(text);
        free(call);
        return NULL;
    }
    if (text != NULL) {
        buf_printf(&call->request, "%s\n", text);
    }
    call->answers = (struct lines){.fd = fd, .bytes_max = ANSWER_BYTES_MAX};
    call->done = done;
    call->ud = ud;
    call->open_handles = 2;
    uv_timer_init(uv_default_loop(), &call->timer);
    call->poll.data = call->timer.data = call;
    uv_timer_start(&call->timer, on_timeout, (uint64_t)timeout_ms, (uint64_t)timeout_ms);
    uv_poll_start(&call->poll, text != NULL ? UV_READABLE | UV_WRITABLE : UV_READABLE, on_ready);
    free(text);
    return call;
}
