/* What the sandboxed process of a placement scriptlet sends to the daemon. */
#include "fuzz.h"
#include "server/helpers/scriptlet/runner.c" // NOLINT(bugprone-suspicious-include): the parser is private

enum { INPUT_BYTES_MAX = 1024 }; /* so that the answers, which nobody reads, fit into the socket's buffer */

static int answer(void *payload, enum scriptlet_function function, const struct scriptlet_argument *arguments,
                  struct buf *value, struct error *err)
{
    for (size_t i = 0; scriptlet_functions[function].parameters[i].name != NULL; i++) {
        must(utf8_valid(arguments[i].text, strlen(arguments[i].text)));
    }
    return error_set(err, STATUS_NOT_FOUND, "no");
}

static void log_line(void *payload, enum scriptlet_level level, const char *text)
{
    must(level <= LEVEL_ERROR && utf8_valid(text, strlen(text)));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static const struct scriptlet_run run = {.answer = answer, .line = log_line};
    int sockets[2];
    if (len > INPUT_BYTES_MAX) {
        return 0;
    }
    must(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, sockets) == 0);
    must(write(sockets[1], data, len) == (ssize_t)len && shutdown(sockets[1], SHUT_WR) == 0);
    struct child child = {.socket = sockets[0], .deadline_ms = time_mono_ms() + RUNNER_TIME_MS, .run = &run};
    struct error err = ERROR_INIT;
    struct buf request = {0};
    char *traceback = NULL;
    frame_begin(&request, FRAME_RUN);
    must(exchange_frames(&child, &request, &traceback, &err) == (int)err.code);
    free(traceback);
    buf_free(&request);
    close(sockets[0]);
    close(sockets[1]);
    return 0;
}
