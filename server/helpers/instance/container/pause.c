/* See server/helpers/common/pause_protocol.h. */
#include "commands.h"
#include "freezer.h"
#include "proto/core/cleanup.h"
#include "server/helpers/common/markers.h"
#include "server/helpers/common/pause_protocol.h"
#include <errno.h>
#include <lxc/lxccontainer.h>
#include <sys/socket.h>
#include <unistd.h>

enum { MARKER_BYTES_MAX = 64 };

/* The next request shows whether the daemon has died. */
static void answer(enum pause_packet packet)
{
    (void)send(STDIN_FILENO, &packet, sizeof packet, MSG_NOSIGNAL);
}

static bool await_request(void)
{
    enum pause_packet packet = PAUSE_FAILED;
    while (recv(STDIN_FILENO, &packet, sizeof packet, 0) < 0 && errno == EINTR) {
    }
    return packet == PAUSE_THAW;
}

/* A user's pause removes the marker, and that of the next daemon has another owner. */
static bool is_marked(const char *lxcpath, const char *name, const char *owner)
{
    AUTO(free_memory) char *path = xasprintf("%s/%s/" QUIESCE_MARKER, lxcpath, name);
    AUTO(buf_free) struct buf text = {0};
    return file_read(path, MARKER_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && str_eq(text.data, owner);
}

int helper__pause(const char *lxcpath, const char *name, const char *owner)
{
    struct lxc_container *container = lxc_container_new(name, lxcpath);
    if (container == NULL) {
        return 1;
    }
    if (!container->is_running(container)) {
        answer(PAUSE_NOT_RUNNING);
    } else {
        answer(freezer_freeze(container) ? PAUSE_DONE : PAUSE_FAILED);
    }
    if (await_request() || is_marked(lxcpath, name, owner)) {
        answer(container->unfreeze(container) ? PAUSE_DONE : PAUSE_FAILED);
    }
    lxc_container_put(container);
    return 0;
}
