/* See mobility.h. */
#include "mobility.h"

#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/qemu/machine.h"
#include "server/agent/system/step.h"
#include "server/helpers/machine/config_share.h"
#include "server/model/instances/type_rules.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_cpu.h"
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    RELEASE_MS_MAX = 20 * 1000, /* for a running guest to release the device */
    EJECT_MS_MAX = 5 * 1000,    /* for QEMU to remove it without the guest */
    RELEASE_POLL_MS = 20,
    /* The I/O ports of QEMU's ACPI controller for PCI hot-plug on a q35. */
    HOTPLUG_SELECT_BUS = 0xcd0,
    HOTPLUG_EJECT_SLOTS = 0xcc8,
};

/* ---- devices ---- */

static const char *volume_obstacle(const InstanceSpec *spec, const struct device *device, enum mobility use)
{
    const struct device_view view = {.spec = spec};
    const Covey__Internal__V1__DeviceVolume *attached = disks__volume(&view, device);
    if (attached == NULL || attached->volume == NULL) {
        return NULL;
    }
    if (!attached->volume->block) {
        return "is a shared directory";
    }
    return use == MOBILITY_SNAPSHOT && !attached->volume->iso && !devices__flag(device, "readonly", false)
               ? "is a writable disk that the snapshot would not contain"
               : NULL;
}

static const char *host_disk_obstacle(const InstanceSpec *spec, const struct device *device, enum mobility use)
{
    const char *source = device_get(device, "source");
    char *key = xasprintf("volatile.%s." HARDWARE_DRIVE_KEY, device->name);
    const bool is_drive = device_get(device, "path") == NULL || str_eq(config__get(spec, key), source);
    free(key);
    if (!is_drive) {
        return "is a shared directory";
    }
    if (machine_source_is_cd(source) || devices__flag(device, "readonly", false)) {
        return NULL;
    }
    if (use == MOBILITY_SAVE) { /* only a file has the time of its last change */
        struct stat st;
        return stat(source, &st) == 0 && S_ISBLK(st.st_mode)
                   ? "is a writable block device of the host, whose changes could not be noticed"
                   : NULL;
    }
    return use == MOBILITY_MOVE ? "is a writable file or block device of the host"
                                : "is a writable disk that the snapshot would not contain";
}

static const char *device_obstacle(const InstanceSpec *spec, const struct device *device, enum mobility use)
{
    const char *type = device_get(device, "type"), *source = device_get(device, "source");
    if (str_eq(type, "usb") || str_eq(type, "gpu") || str_eq(type, "pci")) {
        return "is passed through from the host";
    }
    if (!str_eq(type, "disk")) {
        return NULL;
    }
    if (str_eq(device_get(device, "io.bus"), "nvme")) {
        return "has io.bus=nvme, whose state QEMU cannot save";
    }
    if (source == NULL) {
        return NULL;
    }
    if (device_get(device, "pool") != NULL) {
        return volume_obstacle(spec, device, use);
    }
    return device_source_is_generated(source) ? NULL : host_disk_obstacle(spec, device, use);
}

const char *machine_obstacle(const InstanceSpec *spec, enum mobility use, struct arena *arena)
{
    if (!key_bool(&instance_keys, "migration.stateful", config__get(spec, "migration.stateful"))) {
        return "migration.stateful is false";
    }
    if (str_eq(config__get(spec, MACHINE_CPU_KEY), MACHINE_CPU_HOST)) {
        return "migration.stateful was false at its last start";
    }
    size_t count = 0;
    const struct device *devices = config__devices(spec, arena, &count);
    for (size_t i = 0; i < count; i++) {
        const char *obstacle = device_obstacle(spec, &devices[i], use);
        if (obstacle != NULL) {
            return arena_printf(arena, "device \"%s\" %s", devices[i].name, obstacle);
        }
    }
    return NULL;
}

/* ---- the share `config` ---- */

static int await_release(const struct host *host, const char *key, int64_t timeout_ms, bool *plugged, struct error *err)
{
    const int64_t until = time_mono_ms() + timeout_ms * host_patience;
    for (;; poll(NULL, 0, RELEASE_POLL_MS)) {
        json_t *answer = NULL;
        const int status = qemu__call(host, key, json_pack("{s:s}", "command", CONFIG_SHARE_COMMAND_RELEASE), -1,
                                      QEMU_CALL_MS_MAX, &answer, err);
        *plugged = hardware__flag(answer, "plugged");
        json_decref(answer);
        if (status != STATUS_OK || !*plugged || time_mono_ms() >= until) {
            return status;
        }
    }
}

static int write_port(const struct host *host, const char *key, unsigned port, long long value, struct error *err)
{
    return qemu__qmp(host, key, "human-monitor-command",
                     json_pack("{s:o}", "command-line", json_sprintf("o /w %#x %lld", port, value)), -1, NULL, err);
}

/* Answers the removal request in place of a guest that cannot: it is frozen, in its firmware, or has no PCI hot-plug.
 * The share is read-only, so no data is lost. */
static int eject(const struct host *host, const char *key, struct error *err)
{
    json_t *bus = NULL;
    json_t *path = json_sprintf("/machine/peripheral/port%d/port%d", HARDWARE_CONFIG_PORT, HARDWARE_CONFIG_PORT);
    if (qemu__qmp(host, key, "qom-get", json_pack("{s:o, s:s}", "path", path, "property", "acpi-pcihp-bsel"), -1, &bus,
                  err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = write_port(host, key, HOTPLUG_SELECT_BUS, json_integer_value(bus), err);
    json_decref(bus);
    if (status != STATUS_OK) {
        return status;
    }
    return write_port(host, key, HOTPLUG_EJECT_SLOTS, 1, err);
}

int machine__release_config_share(const struct host *host, const char *key, struct error *err)
{
    json_t *status = NULL;
    bool plugged = false;
    if (machine__status(host, key, &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = str_eq(part_text(status, "state"), "running");
    json_decref(status);
    if (await_release(host, key, runs ? RELEASE_MS_MAX : 0, &plugged, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plugged &&
        (eject(host, key, err) != STATUS_OK || await_release(host, key, EJECT_MS_MAX, &plugged, err) != STATUS_OK)) {
        return error_prefix(err, "Failed to remove the share \"config\"");
    }
    return plugged ? error_set(err, STATUS_FAILED_PRECONDITION, "The guest did not release the share \"config\"")
                   : STATUS_OK;
}
