/* A console session, in the protocol of `covey-instance exec`. The daemon gets a socket of the supervisor in place of a
 * terminal. The session ends when the machine stops, or when the daemon sends a signal other than SIGWINCH. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { ATTACH_MS_MAX = 20 * 1000, SIGNAL_LINE_BYTES_MAX = 256 };

/* Takes `line`. */
static bool send_line(json_t *line, int fd)
{
    char *text = json_dumps(line, JSON_COMPACT), *whole = xasprintf("%s\n", text != NULL ? text : "{}");
    const bool sent = control_send_bytes(HELPER_CONTROL_FD, whole, strlen(whole), &fd, fd >= 0 ? 1 : 0) > 0;
    free(whole);
    free(text);
    json_decref(line);
    return sent;
}

/* A serial line has no size, so SIGWINCH is ignored. */
static bool continues_after_signal(void)
{
    json_t *line = session__read_line(SIGNAL_LINE_BYTES_MAX);
    const bool continues = helper__number(line, "signal", 0) == SIGWINCH;
    json_decref(line);
    return continues;
}

int console_session__run(const json_t *in)
{
    struct error err = ERROR_INIT;
    struct control_message request = {.body = json_pack("{s:s}", "command", "console")}, answer;
    const int status = control_call(helper__text(in, "directory"), &request, ATTACH_MS_MAX, &answer, &err);
    control_message_clear(&request);
    if (status != STATUS_OK || answer.fd_count != 1) {
        return send_line(json_pack("{s:i, s:s}", "return", -1, "error", err.text), -1) ? 0 : 1;
    }
    bool attached = send_line(json_pack("{s:b}", "pty", 1), answer.fds[0]) &&
                    send_line(json_pack("{s:O}", "started", json_object_get(answer.body, "pid")), -1);
    while (attached) {
        struct pollfd fds[] = {{answer.fds[0], POLLRDHUP, 0}, {HELPER_CONTROL_FD, POLLIN, 0}};
        if (poll(fds, 2, -1) < 0) {
            attached = errno == EINTR;
        } else {
            attached = fds[0].revents == 0 && continues_after_signal();
        }
    }
    shutdown(answer.fds[0], SHUT_RDWR); /* the daemon can still read what has arrived */
    control_message_clear(&answer);
    return send_line(json_pack("{s:i}", "return", 0), -1) ? 0 : 1;
}
