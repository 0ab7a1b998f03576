/* Delays a commit in covey_planted, as a stalled disk would. While the file `hold-write` exists in the state directory,
 * a log entry that contains the file's text is not passed to Raft. */
#include "server/core/base/daemon.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TEXT_BYTES_MAX = 256, POLL_MS = 20 };

typeof(raft_node_propose) __real_raft_node_propose, __wrap_raft_node_propose;

struct held_entry {
    struct raft_node *node;
    struct buf data;
    void *handle;
};

static bool is_held(const void *data, size_t len)
{
    char *path = xasprintf("%s/hold-write", the_daemon->dir);
    struct buf text = {0};
    const bool held = file_read(path, TEXT_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0 &&
                      memmem(data, len, text.data, text.len) != NULL;
    buf_free(&text);
    free(path);
    return held;
}

static void *propose_later(void *ud)
{
    struct held_entry *entry = ud;
    while (is_held(entry->data.data, entry->data.len)) {
        usleep(POLL_MS * 1000);
    }
    __real_raft_node_propose(entry->node, entry->data.data, entry->data.len, entry->handle);
    buf_free(&entry->data);
    free(entry);
    return NULL;
}

void __wrap_raft_node_propose(struct raft_node *node, const void *data, size_t len, void *handle)
{
    if (!is_held(data, len)) {
        __real_raft_node_propose(node, data, len, handle);
        return;
    }
    struct held_entry *entry = xcalloc(1, sizeof *entry);
    *entry = (struct held_entry){.node = node, .handle = handle};
    buf_add(&entry->data, data, len);
    covey_assert(background_start("held write", propose_later, entry) == 0);
}
