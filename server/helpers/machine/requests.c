/* Serves the control socket: accepts connections, reads their requests, and sends the answers. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    CONNECTIONS_MAX = 1024, /* further ones wait in the socket's backlog */
    ACCEPT_AGAIN_MS = 100,
};

struct connection {
    struct request request; /* first, so that a request's address is its connection's */
    uv_poll_t poll;
    int fd;
    bool received;
};

static struct {
    int fd;
    uv_poll_t poll;
    uv_timer_t pause;
    size_t connections;
} server;

static void free_connection(uv_handle_t *handle)
{
    struct connection *connection = handle->data;
    control_message_clear(&connection->request.in);
    close(connection->fd);
    free(connection);
    server.connections--;
}

static void end_connection(struct connection *connection)
{
    uv_close((uv_handle_t *)&connection->poll, free_connection);
}

void request_answer_with_fd(struct request *request, json_t *body, int fd)
{
    struct connection *connection = (struct connection *)request;
    struct control_message answer = {body != NULL ? body : json_object(), {fd}, fd >= 0 ? 1 : 0};
    struct error err = ERROR_INIT;
    if (control_send(connection->fd, &answer, &err) != STATUS_OK) {
        json_decref(answer.body);
        answer = (struct control_message){.body = helper__error_answer(&err)};
        control_send(connection->fd, &answer, ERROR_IGNORED); /* the client may have left */
    }
    json_decref(answer.body);
    end_connection(connection);
}

void request_answer(struct request *request, json_t *body)
{
    request_answer_with_fd(request, body, -1);
}

void request_fail(struct request *request, const struct error *err)
{
    request_answer(request, helper__error_answer(err));
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct connection *connection = poll->data;
    struct request *request = &connection->request;
    struct error err = ERROR_INIT;
    if (connection->received) { /* a client sends nothing more, so it has left */
        if (request->cancelled != NULL) {
            request->cancelled(request);
        }
        end_connection(connection);
        return;
    }
    connection->received = true;
    if (control_receive(connection->fd, &request->in, &err) != STATUS_OK) {
        request_fail(request, &err);
        return;
    }
    const char *name = helper__text(request->in.body, "command");
    const struct supervisor_command *command = supervisor__command(name);
    if (command == NULL) {
        error_set(&err, STATUS_UNIMPLEMENTED,
                  "The virtual machine was started by an older version that lacks \"%.64s\": restart the machine",
                  name);
        request_fail(request, &err);
        return;
    }
    command->handle(request);
}

static void on_connection(uv_poll_t *poll, int status, int events);

static void resume_accepting(uv_timer_t *timer)
{
    uv_poll_start(&server.poll, UV_READABLE, on_connection);
}

static void on_connection(uv_poll_t *poll, int status, int events)
{
    const int fd =
        server.connections < CONNECTIONS_MAX ? accept4(server.fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK) : -1;
    if (fd < 0) {
        uv_poll_stop(&server.poll);
        uv_timer_start(&server.pause, resume_accepting, ACCEPT_AGAIN_MS, 0);
        return;
    }
    struct connection *connection = xcalloc(1, sizeof *connection);
    connection->request.supervisor = poll->data;
    connection->fd = fd;
    if (uv_poll_init(poll->loop, &connection->poll, fd) != 0) {
        close(fd);
        free(connection);
        return;
    }
    server.connections++;
    connection->poll.data = connection;
    uv_poll_start(&connection->poll, UV_READABLE, on_readable);
}

static int start(struct supervisor *supervisor, struct error *err)
{
    server.fd = control_listen(supervisor->directory, CONTROL_SOCKET, SOCK_SEQPACKET, err);
    if (server.fd < 0) {
        return (int)err->code;
    }
    if (uv_poll_init(supervisor->loop, &server.poll, server.fd) != 0) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch the control socket");
    }
    server.poll.data = supervisor;
    uv_timer_init(supervisor->loop, &server.pause);
    resume_accepting(&server.pause);
    return STATUS_OK;
}

const struct supervisor_module requests_module = {.start = start};
