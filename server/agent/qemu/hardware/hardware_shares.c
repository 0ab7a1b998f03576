/* Directories that a virtual machine shares with the host, over virtiofs. Each has a virtiofsd, which sees only that
 * directory and exits with QEMU. The guest agent mounts the share. */
#include "back_ends.h"
#include "hardware_parts.h"
#include "proto/core/hint.h"
#include "proto/core/program.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/machine/config_share.h"
#include "server/model/keys/key_table.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define CONFIG_DEVICE ".config" /* no device can have this name */
enum { LOG_BYTES_MAX = 64 << 10 };

/* ---- describing a share ---- */

static const char *find_program(void)
{
    static const char *const paths[] = {"/usr/libexec/virtiofsd", "/usr/lib/qemu/virtiofsd", "/usr/lib/virtiofsd"};
    for (size_t i = 0; i < countof(paths); i++) {
        if (access(paths[i], X_OK) == 0) {
            return paths[i];
        }
    }
    return NULL;
}

void shares__describe_config(struct device_view *view)
{
    if (view->now != NULL) {
        json_array_append(view->parts, (json_t *)devices__now(view, CONFIG_DEVICE, config_share_part.name));
    } else if (find_program() != NULL) {
        char *source = runtime_file(view->host, view->key, QEMU_CONFIG_SHARE);
        json_array_append_new(view->parts,
                              json_pack("{s:s, s:s, s:s, s:s, s:b, s:i, s:o}", "device", CONFIG_DEVICE, "kind",
                                        config_share_part.name, "source", source, "tag", "config", "readonly", true,
                                        "port", HARDWARE_CONFIG_PORT, "users", id_ranges_json(view->ids)));
        free(source);
    }
}

/* The mount options are for the guest, and `shift` is for the server. */
static struct device without_mount_options(const struct device *device, struct arena *arena)
{
    struct device_option *options = arena_alloc(arena, device->option_count * sizeof *options);
    struct device copy = {device->name, options, 0};
    for (size_t i = 0; i < device->option_count; i++) {
        if (!words_contain("raw.mount.options shift", device->options[i].key)) {
            options[copy.option_count++] = device->options[i];
        }
    }
    return copy;
}

/* As for a container, the guest's users are unprivileged users of the host, unless an administrator has set `shift`. */
static int choose_users(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const json_t *now = devices__now(view, device->name, share_part.name);
    const bool is_confined = json_object_get(part, "volume") != NULL || json_object_get(part, "beneath") != NULL;
    const bool shifts = devices__flag(device, "shift", false);
    if (shifts && is_confined) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "Failed to start device \"%s\": Disks of this project must not shift IDs", device->name);
    }
    /* A share that an earlier version has started has neither field. The guest must not lose it while it runs. */
    if (!is_confined && str_eq(part_text(now, "source"), part_text(part, "source")) &&
        json_object_get(now, "users") == NULL && json_object_get(now, "host_ids") == NULL) {
        return STATUS_OK;
    }
    json_object_set_new(part, shifts ? "host_ids" : "users", shifts ? json_true() : id_ranges_json(view->ids));
    return STATUS_OK;
}

int shares__describe(struct device_view *view, const struct device *device, struct error *err)
{
    const struct device mount = without_mount_options(device, view->arena);
    const char *options = device_get(device, "raw.mount.options");
    const size_t index = json_array_size(view->parts);
    char tag[HARDWARE_LABEL_BYTES];
    if (device_get(device, "path") == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": A shared directory needs the option \"path\"", device->name);
    }
    if (find_program() == NULL && devices__now(view, device->name, share_part.name) == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Required tool \"virtiofsd\" is missing", device->name);
    }
    if (disks__describe(view, &mount, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *part = json_array_get(view->parts, index); /* the mount that a container would get */
    if (part == NULL) {
        return STATUS_OK;
    }
    devices__decide(view, device->name, HARDWARE_DRIVE_KEY, NULL);
    hardware__label(device->name, tag, sizeof tag);
    json_object_update_new(part, json_pack("{s:s, s:s, s:s+, s:s}", "kind", share_part.name, "tag", tag, "path", "/",
                                           part_text(part, "path"), "options", options != NULL ? options : ""));
    if (choose_users(view, device, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    return hardware__choose_port(view, part, false, err);
}

/* ---- the part ---- */

static void remove_back_end(const struct part_owner *owner, const json_t *part, const char *id)
{
    back_ends__remove(owner, BACK_END_CHARACTER, id, ERROR_IGNORED); /* the next share with this ID tries again */
    hardware__stop_server(owner, part);
}

static int start_server(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const char *program = find_program();
    if (program == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Required tool \"virtiofsd\" is missing");
    }
    json_t *request = json_copy((json_t *)part);
    json_object_set_new(request, "program", json_string(program));
    const int status = hardware__start_server(owner, request, "serve-share", err);
    json_decref(request);
    return status;
}

static int connect_server(const struct part_owner *owner, const json_t *part, const char *id, struct error *err)
{
    char *path = hardware__file(owner, part, "sock"), *name = strrchr(path, '/');
    *name++ = '\0';
    const int fd = control_connect(path, name, SOCK_STREAM, err);
    free(path);
    if (fd < 0 || hardware__pass_named(owner, id, fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    return hardware__run(owner, "chardev-add",
                         json_pack("{s:s, s:{s:s, s:{s:{s:s, s:{s:s}}, s:b}}}", "id", id, "backend", "type", "socket",
                                   "data", "addr", "type", "fd", "data", "str", id, "server", false),
                         err);
}

/* QEMU sees only that the server has gone. */
static void explain_failure(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *path = hardware__file(owner, part, "log");
    struct buf log = {0};
    if (file_read(path, LOG_BYTES_MAX, &log, ERROR_IGNORED) == STATUS_OK && log.len > 1) {
        char cause[PROGRAM_CAUSE_BYTES];
        error_prefix(err, "virtiofsd (%s)", program_cause(log.data, cause));
    }
    if (log.len > 1 && json_object_get(part, "users") != NULL && json_object_get(part, "volume") == NULL &&
        json_object_get(part, "beneath") == NULL && parts__kind(part) == &share_part) {
        error_hint(err, "if only its owner may enter the directory, set shift=true on the device");
    }
    buf_free(&log);
    free(path);
}

static json_t *describe_device(const json_t *part, const char *id)
{
    return json_pack("{s:s, s:s, s:s}", "driver", "vhost-user-fs-pci", "chardev", id, "tag", part_text(part, "tag"));
}

static int plug_share(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    bool plugged = false;
    hardware__id(part, id);
    if (hardware__is_plugged(owner, part, &plugged, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plugged) {
        return STATUS_OK;
    }
    if (!hardware__flag(part, "at_start")) {
        remove_back_end(owner, part, id); /* of an interrupted attempt */
    }
    if (start_server(owner, part, err) != STATUS_OK || connect_server(owner, part, id, err) != STATUS_OK ||
        hardware__add_device(owner, part, describe_device(part, id), err) != STATUS_OK) {
        explain_failure(owner, part, err);
        remove_back_end(owner, part, id);
        return (int)err->code;
    }
    return STATUS_OK;
}

static int unplug_share(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    if (hardware__remove_device(owner, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    hardware__id(part, id);
    remove_back_end(owner, part, id);
    return STATUS_OK;
}

static int attach_share(const struct part_owner *owner, const json_t *part, struct error *err)
{
    if (plug_share(owner, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!hardware__flag(part, "at_start") && mounts__set(owner, part, true, err) != STATUS_OK) {
        unplug_share(owner, part, ERROR_IGNORED);
        return (int)err->code;
    }
    return STATUS_OK;
}

static int detach_share(const struct part_owner *owner, const json_t *part, struct error *err)
{
    if (mounts__set(owner, part, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (unplug_share(owner, part, err) != STATUS_OK) {
        mounts__set(owner, part, true, ERROR_IGNORED);
        return (int)err->code;
    }
    return STATUS_OK;
}

/* A machine that continues from a state has no such device until its supervisor adds one (config_share.h). */
static int plug_config_share(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    json_t *state = NULL;
    hardware__id(part, id);
    if (qemu__qmp(owner->host, owner->key, "query-status", NULL, -1, &state, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool boots = !str_eq(part_text(state, "status"), "inmigrate");
    json_decref(state);
    if (boots ? plug_share(owner, part, err) != STATUS_OK
              : start_server(owner, part, err) != STATUS_OK || connect_server(owner, part, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *device = describe_device(part, id);
    json_object_update_new(device, json_pack("{s:s, s:o, s:s}", "id", id, "bus",
                                             json_sprintf("port%d", HARDWARE_CONFIG_PORT), "addr", "00.0"));
    json_t *server = hardware__describe_server(owner, part);
    json_object_set_new(server, "program", json_string(find_program()));
    json_t *request = json_pack("{s:s, s:o, s:b, s:s, s:o}", "command", CONFIG_SHARE_COMMAND_MANAGE, "device", device,
                                "plugged", boots, "helper", owner->host->helper, "server", server);
    return qemu__call(owner->host, owner->key, request, -1, QEMU_CALL_MS_MAX, NULL, err);
}

const struct part_kind share_part = {.name = "share",
                                     .by_start = true,
                                     .attach = attach_share,
                                     .detach = detach_share,
                                     .ended = hardware__stop_server,
                                     .find_fault = hardware__find_server_fault};

const struct part_kind config_share_part = {.name = "config",
                                            .by_start = true,
                                            .attach = plug_config_share,
                                            .detach = unplug_share,
                                            .ended = hardware__stop_server};
