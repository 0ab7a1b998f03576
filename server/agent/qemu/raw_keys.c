/* See raw_keys.h. */
#include "raw_keys.h"

#include "proto/core/hint.h"
#include "server/agent/devices/devices.h"
#include "server/agent/qemu/state/layout.h"
#include "server/model/machines/raw_qemu.h"
#include <stdcountof.h>
#include <string.h>

#define ID_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
#define VALUE_OPENERS " \t\n=\"'"

/* The board keeps its own names, which running machines and the keys of version 0.2 use. */
static const struct {
    const char *lxd, *ours;
} names[] = {{"qemu_scsi", "scsi0"},     {"qemu_usb", "usb0"},    {"dev-qemu_serial", "serial0"},
             {"qemu_serial", "loader1"}, {"qemu_pcie0", "port0"}, {"qemu_serial_legacy", "loader0"},
             {"qemu_pcie1", "port1"},    {"qemu_pcie2", "port2"}, {"qemu_pcie3", "port3"}};

static void add_name(struct buf *out, const char *name, size_t length)
{
    for (size_t i = 0; i < countof(names); i++) {
        if (strlen(names[i].lxd) == length && str_prefix(name, names[i].lxd)) {
            buf_puts(out, names[i].ours);
            return;
        }
    }
    buf_add(out, name, length);
}

const char *raw_keys__get(const struct runtime_start *start, const char *key)
{
    const char *text = layout__key(start, key);
    if (str_empty(text) || layout__revision(start) == 0) {
        return text != NULL ? text : "";
    }
    struct buf out = {0};
    for (const char *at = text; *at != '\0';) {
        const size_t length = at > text && strchr(VALUE_OPENERS, at[-1]) != NULL ? strspn(at, ID_CHARACTERS) : 0;
        add_name(&out, at, length > 0 ? length : 1);
        at += length > 0 ? length : 1;
    }
    text = arena_strdup(start->view->arena, out.data);
    buf_free(&out);
    return text;
}

int raw_keys__add_arguments(const struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    json_t *words = raw_qemu_arguments(raw_keys__get(start, "raw.qemu"), err);
    if (words == NULL) {
        return error_prefix(err, "Invalid raw.qemu");
    }
    json_array_extend(json_object_get(plan->description, "arguments"), words);
    json_decref(words);
    return STATUS_OK;
}

int raw_keys__override_board(const struct runtime_start *start, json_t *sections, struct error *err)
{
    if (raw_qemu_override(sections, raw_keys__get(start, "raw.qemu.conf"), err) != STATUS_OK) {
        return error_prefix(err, "Invalid raw.qemu.conf");
    }
    for (size_t i = 0; i < json_array_size(sections); i++) {
        const json_t *section = json_array_get(sections, i);
        if (str_prefix(part_text(section, "header"), "device ") &&
            str_empty(part_text(json_object_get(section, "entries"), "driver"))) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Invalid raw.qemu.conf: [%s] has no driver",
                      part_text(section, "header"));
            return error_hint(err, "a device that the machine does not have already needs one");
        }
    }
    return STATUS_OK;
}

static bool is_visible(const char *path)
{
    static const char *const prefixes[] = {"/usr/", "/sys/", "/proc/", "/dev/fdset/", "/dev/null", "/dev/urandom"};
    for (size_t i = 0; i < countof(prefixes); i++) {
        if (str_prefix(path, prefixes[i])) {
            return true;
        }
    }
    return false;
}

void raw_keys__explain(const struct runtime_start *start, struct error *err)
{
    struct arena *arena = start->view->arena;
    const char *text =
        arena_printf(arena, " %s %s", raw_keys__get(start, "raw.qemu"), raw_keys__get(start, "raw.qemu.conf"));
    for (const char *at = strchr(text, '/'); at != NULL; at = strchr(at + 1, '/')) {
        if (strchr(VALUE_OPENERS ":", at[-1]) == NULL) {
            continue;
        }
        const char *path = arena_printf(arena, "%.*s", (int)strcspn(at, VALUE_OPENERS ","), at);
        if (strlen(path) > 1 && !is_visible(path)) {
            error_hint(err, "QEMU is confined, and sees only /usr of the host's files: attach a disk or CD as a device "
                            "of type disk, and put other files under /usr/local/share");
            return;
        }
    }
}
