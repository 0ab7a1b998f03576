/* devices.json in a container's run-time directory. Only one operation at a time works on a container, so each record
 * has one writer. */
#include "device_check.h"
#include "device_parts.h"
#include "devices.h"
#include "proto/core/passing.h"
#include "server/agent/system/host_context.h"
#include "server/model/device_rules.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { RECORD_BYTES_MAX = 4 << 20 };

static char *record_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "devices.json");
}

bool device_record__exists(const struct host *host, const char *key)
{
    char *path = record_path(host, key);
    const bool exists = access(path, F_OK) == 0 || errno != ENOENT;
    free(path);
    return exists;
}

json_t *device_record__read(const struct host *host, const char *key)
{
    char *path = record_path(host, key);
    struct buf text = {0};
    json_t *record = file_read(path, RECORD_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL
                         ? json_loadb(text.data, text.len, 0, NULL)
                         : NULL;
    buf_free(&text);
    free(path);
    return record;
}

int device_record__write(const struct host *host, const char *key, const json_t *record, struct error *err)
{
    char *path = record_path(host, key), *text = json_dumps(record, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    /* What parts leave on the host's disk must be found after a power failure too. */
    const bool leaves = json_array_size(json_object_get(record, "started")) > 0 ||
                        json_array_size(json_object_get(record, "now")) > 0 ||
                        json_array_size(json_object_get(record, "next")) > 0;
    int status = (leaves ? file_write_atomic : file_write_passing)(path, text, strlen(text), 0600, err);
    free(text);
    free(path);
    return status;
}

void device_record__remove(const struct host *host, const char *key)
{
    char *path = record_path(host, key);
    if (unlink(path) < 0 && errno != ENOENT) {
        log_warn("host.devices", "path=%s errno=%d", path, errno);
    }
    free(path);
}

int devices__replace_root(const struct host *host, const char *key, const char *volume, struct error *err)
{
    static const char *const lists[] = {"started", "now"};
    json_t *record = device_record__read(host, key);
    for (size_t k = 0; k < countof(lists); k++) {
        const json_t *parts = json_object_get(record, lists[k]);
        for (size_t i = 0; i < json_array_size(parts); i++) {
            json_t *part = json_array_get(parts, i);
            if (json_is_true(json_object_get(part, "root"))) {
                json_object_set_new(part, "directory", json_string(volume));
                json_object_set_new(part, "source", json_sprintf("%s/rootfs", volume));
            } else if (json_is_string(json_object_get(part, "state"))) { /* of the TPM */
                const char *name = basename(part_text(part, "state"));
                json_object_set_new(part, "state", json_sprintf("%s/rootfs/%s", volume, name));
            }
        }
    }
    const int status = record != NULL ? device_record__write(host, key, record, err) : STATUS_OK;
    json_decref(record);
    return status;
}

json_t *devices__recorded(const struct host *host, const char *key, const char *list)
{
    json_t *record = device_record__read(host, key), *parts = json_incref(json_object_get(record, list));
    json_decref(record);
    return parts;
}

static json_t *options_of(const struct device *device)
{
    json_t *options = json_object();
    for (size_t i = 0; i < device->option_count; i++) {
        json_object_set_new(options, device->options[i].key, json_string(device->options[i].value));
    }
    return options;
}

json_t *device_record__options(const struct device_view *view)
{
    json_t *all = json_object();
    for (size_t i = 0; i < view->count; i++) {
        json_object_set_new(all, view->devices[i].name, options_of(&view->devices[i]));
    }
    return all;
}

json_t *device_record__waiting(const struct device_view *view)
{
    json_t *waiting = json_object();
    for (size_t i = 0; i < view->count; i++) {
        const struct device *device = &view->devices[i];
        const char *type = device_get(device, "type");
        bool node = str_prefix(type, "unix-") && !str_eq(type, "unix-hotplug");
        if (!str_eq(type, "usb") && !str_eq(type, "unix-hotplug") && (!node || devices__required(device))) {
            continue;
        }
        json_object_set_new(waiting, device->name, options_of(device));
    }
    return waiting;
}

void device_record__note_missing(json_t *record, const json_t *wanted)
{
    for (size_t i = 0; i < json_array_size(wanted); i++) {
        json_t *part = json_array_get(wanted, i);
        if (parts__have(json_object_get(record, "now"), part) ||
            parts__have(json_object_get(record, "missing"), part)) {
            continue;
        }
        if (json_object_get(record, "missing") == NULL) {
            json_object_set_new(record, "missing", json_array());
        }
        json_array_append(json_object_get(record, "missing"), part);
    }
}

void device_record__watch(struct host *host, const char *key, const json_t *record)
{
    const char *device = NULL;
    json_t *options = NULL, *paths = json_object();
    bool hardware = false;
    json_object_foreach(json_object_get(record, "waiting"), device, options)
    {
        const char *source = part_text(options, "source"), *type = part_text(options, "type");
        hardware = hardware || str_eq(type, "usb") || str_eq(type, "unix-hotplug");
        if (str_prefix(type, "unix-") && !str_eq(type, "unix-hotplug")) {
            json_object_set_new(paths, *source != '\0' ? source : part_text(options, "path"),
                                json_boolean(parts__have_device(json_object_get(record, "now"), device)));
        }
    }
    hotplug__watch(host, key, paths, hardware);
    json_decref(paths);
}
