/* `covey-machine exec`: a command or console of the daemon's, in the protocol of `covey-instance exec`. */
#include "guest.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include <string.h>
#include <sys/socket.h>

enum { LINE_MS_MAX = 10 * 1000, PEEK_BYTES = 16 << 10 };

json_t *session__read_line(size_t size_max)
{
    struct buf text = {0};
    json_t *line = NULL;
    while (text.len < size_max && control_wait_readable(HELPER_CONTROL_FD, LINE_MS_MAX)) {
        char chunk[PEEK_BYTES];
        const ssize_t available = recv(HELPER_CONTROL_FD, chunk, sizeof chunk, MSG_PEEK);
        const char *end = available > 0 ? memchr(chunk, '\n', (size_t)available) : NULL;
        const ssize_t wanted = end != NULL ? end - chunk + 1 : available;
        if (wanted <= 0 || recv(HELPER_CONTROL_FD, chunk, (size_t)wanted, 0) != wanted) {
            break;
        }
        buf_add(&text, chunk, (size_t)wanted);
        if (end != NULL) {
            line = json_loadb(text.data, text.len, JSON_REJECT_DUPLICATES, NULL);
            break;
        }
    }
    buf_free(&text);
    return line;
}

int session__run(void)
{
    json_t *in = session__read_line(HELPER_INPUT_BYTES_MAX);
    if (in == NULL) {
        return 1;
    }
    const int code = json_is_true(json_object_get(in, "console")) ? console_session__run(in) : guest_exec__run(in);
    json_decref(in);
    return code;
}
