/* Builds the description of a machine. See qemu.h. */
#include "qemu.h"
#include "server/helpers/machine/description.h"
#include <stdio.h>
#include <stdlib.h>

/* Takes `item`. */
static size_t append(struct qemu_plan *plan, const char *list, json_t *item)
{
    if (json_object_get(plan->description, list) == NULL) {
        json_object_set_new(plan->description, list, json_array());
    }
    json_t *items = json_object_get(plan->description, list);
    json_array_append_new(items, item);
    return json_array_size(items) - 1;
}

/* Text that is not UTF-8 is kept, so that the start fails when the description is written. */
static json_t *text(const char *value)
{
    return json_string_nocheck(value);
}

void qemu__add_option(struct qemu_plan *plan, const char *option, const char *format, ...)
{
    append(plan, "arguments", text(option));
    if (format == NULL) {
        return;
    }
    char *value = NULL;
    va_list arguments;
    va_start(arguments, format);
    const int length = vasprintf(&value, format, arguments);
    va_end(arguments);
    if (length < 0) {
        core_oom();
    }
    append(plan, "arguments", text(value));
    free(value);
}

int qemu__add_descriptor(struct qemu_plan *plan, const char *path, const char *access)
{
    json_t *file = json_pack("{s:o, s:s}", "path", text(path), "access", access);
    return DESCRIPTION_FIRST_FILE_FD + (int)append(plan, "files", file);
}

/* The sets are numbered like their descriptors. QMP's add-fd chooses numbers that are free. */
int qemu__add_file(struct qemu_plan *plan, const char *path, bool writable)
{
    const int set = qemu__add_descriptor(plan, path, "read");
    qemu__add_option(plan, "-add-fd", "fd=%d,set=%d", set, set);
    if (writable) { /* QEMU opens a file for reading first */
        qemu__add_option(plan, "-add-fd", "fd=%d,set=%d", qemu__add_descriptor(plan, path, "write"), set);
    }
    return set;
}

void qemu__add_mount(struct qemu_plan *plan, const char *source, const char *target)
{
    append(plan, "mounts", json_pack("{s:o, s:o}", "source", text(source), "target", text(target)));
}

void qemu__add_device_node(struct qemu_plan *plan, const char *path)
{
    append(plan, "devices", text(path));
}
