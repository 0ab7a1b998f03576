/* See back_ends.h. */
#include "back_ends.h"

#include <poll.h>

enum {
    RELEASE_MS_MAX = 15 * 1000,
    RELEASE_POLL_MS = 20,
};

static const struct {
    const char *remove, *argument; /* the command, and its name for the ID */
    const char *list, *field;
} commands[] = {
    [BACK_END_BLOCK] = {"blockdev-del", "node-name", "query-named-block-nodes", "node-name"},
    [BACK_END_CHARACTER] = {"chardev-remove", "id", "query-chardev", "label"},
};

static int has_back_end(const struct part_owner *owner, enum back_end_kind kind, const char *id, bool *out,
                        struct error *err)
{
    json_t *arguments = kind == BACK_END_BLOCK ? json_pack("{s:b}", "flat", true) : NULL, *list = NULL;
    *out = false;
    if (qemu__qmp(owner->host, owner->key, commands[kind].list, arguments, -1, &list, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(list); i++) {
        *out = *out || str_eq(part_text(json_array_get(list, i), commands[kind].field), id);
    }
    json_decref(list);
    return STATUS_OK;
}

int back_ends__remove(const struct part_owner *owner, enum back_end_kind kind, const char *id, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + RELEASE_MS_MAX;
    for (;; poll(NULL, 0, RELEASE_POLL_MS)) {
        struct error why = ERROR_INIT;
        bool present = false;
        json_t *arguments = json_pack("{s:s}", commands[kind].argument, id);
        if (hardware__run(owner, commands[kind].remove, arguments, &why) != STATUS_OK &&
            has_back_end(owner, kind, id, &present, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!present) {
            return STATUS_OK;
        }
        if (time_mono_ms() >= until_ms) {
            *err = why;
            return (int)err->code;
        }
    }
}
