/* The guest's serial line. Its output always goes to console.log, and also to the one attached client. A client that
 * does not keep up loses output, so that it can never stall the guest. */
#include "parts.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CHUNK_BYTES = 4096, CLIENT_BUFFER_BYTES = 8 << 20 };

struct client {
    uv_poll_t poll;
    int fd;
};

static struct {
    int fd;
    uv_poll_t poll;
    struct bounded_log log;
    struct client *client;
    char input[CHUNK_BYTES]; /* what the guest has not accepted yet */
    size_t input_size, input_sent;
    bool closed;
} serial;

static void on_serial(uv_poll_t *poll, int status, int events);
static void on_client(uv_poll_t *poll, int status, int events);

static void free_client(uv_handle_t *handle)
{
    struct client *client = handle->data;
    close(client->fd);
    free(client);
}

static void detach_client(void)
{
    if (serial.client != NULL) {
        uv_close((uv_handle_t *)&serial.client->poll, free_client);
    }
    serial.client = NULL;
}

static void update_watches(void)
{
    const bool has_input = serial.input_sent < serial.input_size;
    uv_poll_start(&serial.poll, serial.closed ? 0 : UV_READABLE | (has_input ? UV_WRITABLE : 0), on_serial);
    if (serial.client != NULL) {
        uv_poll_start(&serial.client->poll, has_input ? 0 : UV_READABLE, on_client);
    }
}

/* Returns the number of bytes. */
static size_t copy_output(void)
{
    char chunk[CHUNK_BYTES];
    const ssize_t count = read(serial.fd, chunk, sizeof chunk);
    if (count <= 0) {
        serial.closed = count == 0 || (errno != EAGAIN && errno != EINTR);
        return 0;
    }
    bounded_log__write(&serial.log, chunk, (size_t)count);
    if (serial.client != NULL) {
        send(serial.client->fd, chunk, (size_t)count, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
    return (size_t)count;
}

static void on_serial(uv_poll_t *poll, int status, int events)
{
    if (serial.input_sent < serial.input_size) {
        const ssize_t count = send(serial.fd, serial.input + serial.input_sent, serial.input_size - serial.input_sent,
                                   MSG_DONTWAIT | MSG_NOSIGNAL);
        serial.input_sent += count > 0 ? (size_t)count : 0;
    }
    copy_output();
    update_watches();
}

static void on_client(uv_poll_t *poll, int status, int events)
{
    const ssize_t count = read(serial.client->fd, serial.input, sizeof serial.input);
    if (count > 0) {
        serial.input_size = (size_t)count;
        serial.input_sent = 0;
    } else if (count == 0 || (errno != EAGAIN && errno != EINTR)) {
        detach_client();
    }
    update_watches();
}

/* Answers with a stream socket that is connected to the serial line. The daemon decides who may replace a client. */
static void handle_console(struct request *request)
{
    struct error err = ERROR_INIT;
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, pair) < 0) {
        error_errno(&err, errno, "Failed to attach the console");
        request_fail(request, &err);
        return;
    }
    const int size = CLIENT_BUFFER_BYTES;
    setsockopt(pair[0], SOL_SOCKET, SO_SNDBUFFORCE, &size, sizeof size); /* the default size works too */
    detach_client();
    serial.client = xcalloc(1, sizeof *serial.client);
    serial.client->fd = pair[0];
    covey_assert(uv_poll_init(request->supervisor->loop, &serial.client->poll, pair[0]) == 0);
    serial.client->poll.data = serial.client;
    update_watches();
    request_answer_with_fd(request, json_pack("{s:i}", "pid", request->supervisor->qemu_pid), pair[1]);
    close(pair[1]);
}

static int start(struct supervisor *supervisor, struct error *err)
{
    serial.fd = supervisor->serial_fd;
    if (bounded_log__open(&serial.log, supervisor->logs, "console.log", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (uv_poll_init(supervisor->loop, &serial.poll, serial.fd) != 0) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch the serial line");
    }
    update_watches();
    return STATUS_OK;
}

static void stop(struct supervisor *supervisor)
{
    while (copy_output() > 0) {
    }
}

static const struct supervisor_command commands[] = {{"console", handle_console}, {NULL, NULL}};

const struct supervisor_module console_module = {.commands = commands, .start = start, .stop = stop};
