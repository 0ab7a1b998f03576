/* Calls a service of the guest agent from a process other than the supervisor, which then only moves the bytes. */
#include "guest.h"
#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CALL_MS_MAX = 20 * 1000 };

static int pass_streams(const char *directory, const char *service, int *streams, size_t count, struct error *err)
{
    struct control_message message = {.body =
                                          json_pack("{s:s, s:s}", "command", GUEST_COMMAND_CALL, "service", service)};
    int status = STATUS_OK;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        int ends[2];
        if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
            status = error_errno(err, errno, "Failed to create a socket");
        } else {
            streams[i] = ends[0];
            message.fds[message.fd_count++] = ends[1];
        }
    }
    if (status == STATUS_OK) {
        status = control_call(directory, &message, CALL_MS_MAX, NULL, err);
    }
    control_message_clear(&message);
    return status;
}

int guest_client__call(const char *directory, const char *service, json_t *request, int *streams, size_t count,
                       struct error *err)
{
    for (size_t i = 0; i < count; i++) {
        streams[i] = -1;
    }
    int status = pass_streams(directory, service, streams, count, err);
    if (status != STATUS_OK) {
        json_decref(request);
    } else if (!lines_send(streams[0], request, CALL_MS_MAX)) {
        status = error_set(err, STATUS_UNAVAILABLE, GUEST_SILENT);
    }
    for (size_t i = 0; status != STATUS_OK && i < count && streams[i] >= 0; i++) {
        close(streams[i]);
    }
    return status;
}
