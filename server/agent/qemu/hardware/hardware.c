/* Adds devices to QEMU and removes them. See hardware.h and hardware_parts.h. */
#include "hardware.h"

#include "drive_buses.h"
#include "hardware_parts.h"
#include "server/agent/devices/device_process.h"
#include "server/agent/qemu/generated_cds.h"
#include "server/agent/qemu/machine.h"
#include "server/agent/qemu/state/layout.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/step.h"
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RELEASE_MS_MAX = 20 * 1000, /* for the guest to release a PCI device */
    RELEASE_POLL_MS = 50,
};

static const struct part_kind *const kinds[] = {&drive_part, &adapter_part,     &share_part, &config_share_part,
                                                &usb_part,   &machine_tpm_part, &vfio_part,  NULL};

void hardware__register(void)
{
    parts__register(kinds);
}

/* ---- from devices to parts ---- */

static bool is_directory(const struct device_view *view, const struct device *device)
{
    const Covey__Internal__V1__DeviceVolume *attached = disks__volume(view, device);
    const char *source = device_get(device, "source");
    struct stat st;
    if (device_get(device, "pool") != NULL) {
        return attached != NULL && attached->volume != NULL && !attached->volume->block;
    }
    return source[0] == '/' && stat(source, &st) == 0 && S_ISDIR(st.st_mode);
}

static int describe_disk(struct device_view *view, const struct device *device, struct error *err)
{
    if (device_get(device, "source") == NULL) { /* every machine has exactly one root disk */
        shares__describe_config(view);
        return drives__describe(view, device, err);
    }
    return is_directory(view, device) ? shares__describe(view, device, err) : drives__describe(view, device, err);
}

static int validate_host_disk(const struct device *device, struct error *err)
{
    const char *source = device_get(device, "source");
    struct stat st;
    if (!str_eq(device_get(device, "type"), "disk") || device_get(device, "pool") != NULL || source == NULL ||
        source[0] != '/' || stat(source, &st) < 0) {
        return STATUS_OK;
    }
    if (S_ISDIR(st.st_mode) && device_get(device, "path") == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid device \"%s\": A shared directory needs the option \"path\"", device->name);
    }
    if (!S_ISDIR(st.st_mode) && !S_ISREG(st.st_mode) && !S_ISBLK(st.st_mode)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid device \"%s\": The source of a virtual machine's disk must be the absolute path of a "
                         "file, a block device or a directory",
                         device->name);
    }
    return STATUS_OK;
}

int hardware__validate(const InstanceSpec *spec, struct error *err)
{
    struct arena arena;
    size_t count = 0;
    int status = STATUS_OK;
    arena_init(&arena);
    const struct device *devices = config__devices(spec, &arena, &count);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = validate_host_disk(&devices[i], err);
    }
    arena_clear(&arena);
    return status;
}

static int refuse_device(struct device_view *view, const struct device *device, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Failed to start device \"%s\": Virtual machines do not support devices of type %s", device->name,
                     device_get(device, "type"));
}

const struct runtime_device hardware_devices[] = {
    {"disk", describe_disk},         {"nic", adapters__describe},   {"proxy", proxies__describe},
    {"tpm", machine_tpm__describe},  {"usb", usb__describe},        {"gpu", vfio__describe},
    {"pci", vfio__describe},         {"unix-char", refuse_device},  {"unix-block", refuse_device},
    {"unix-hotplug", refuse_device}, {"infiniband", refuse_device}, {NULL, NULL},
};

int hardware__refuse_change(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                         "Device \"%s\" can be added, changed or removed only while the virtual machine is stopped",
                         part_text(part, "device"));
}

int hardware__add_fixed(struct device_view *view, json_t *part, struct error *err)
{
    json_array_append_new(view->parts, part);
    if (view->now != NULL &&
        !json_equal(part, devices__now(view, part_text(part, "device"), part_text(part, "kind")))) {
        return hardware__refuse_change(NULL, part, err);
    }
    return STATUS_OK;
}

/* ---- the start ---- */

static void add_ports(const json_t *parts, struct qemu_plan *plan)
{
    const int64_t io_ports = hardware__number(hardware__find_root(parts), "io_ports");
    for (int i = QEMU_FIRST_FREE_PORT; i < hardware__count_ports(parts); i++) {
        char *properties = board__describe_port(i, (io_ports & INT64_C(1) << i) != 0, ',');
        qemu__add_option(plan, "-device", "%s,id=port%d", properties, i);
        free(properties);
    }
}

static int prepare_devices(const struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    struct device_view *view = start->view;
    const struct part_owner owner = {view->host, view->key, 0};
    const json_t *part = NULL;
    size_t i = 0;
    if (devices_check(view->devices, view->count, true, err) != STATUS_OK) {
        return err->cause != CAUSE_NO_ROOT_DISK ? error_prefix(err, "Invalid devices") : (int)err->code;
    }
    if (devices__describe(view, err) != STATUS_OK) {
        return (int)err->code;
    }
    hardware__fit_ports(view->parts);
    hardware__reserve_io_space(view->parts);
    if (hardware__revision(view) > 0) {
        json_object_set_new((json_t *)hardware__find_root(view->parts), "revision",
                            json_integer(hardware__revision(view)));
    }
    if (layout__place_parts(start, err) != STATUS_OK || generated_cds__restore(start, err) != STATUS_OK ||
        devices__begin(view->host, view->key, view->ids, view, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_ports(view->parts, plan);
    tpms__tidy(view);
    json_array_foreach(view->parts, i, part)
    {
        if (parts__kind(part) == &machine_tpm_part) {
            machine_tpm__plan(&owner, part, plan);
        } else if (parts__kind(part) == &vfio_part) {
            vfio__plan(part, plan);
        } else if (drive_buses__plan(&owner, view->parts, i, plan, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int hardware__configure(struct runtime_start *start, struct qemu_plan *plan, struct error *err)
{
    struct device_view *view = start->view;
    const struct host *host = view->host;
    struct id_ranges ids = {0}; /* The guest sees the files of a custom volume as an ordinary container does. */
    if (host->map.size > 0) {
        id_ranges_plain(&ids, host->map.uid, host->map.gid, host->map.size);
    }
    view->devices = config__devices(view->spec, view->arena, &view->count);
    view->parts = json_array();
    view->ids = &ids;
    const int status = prepare_devices(start, plan, err);
    view->ids = NULL;
    id_ranges_free(&ids);
    return status;
}

static bool is_in_qemu(const struct part_kind *kind)
{
    for (size_t i = 0; kinds[i] != NULL; i++) {
        if (kinds[i] == kind) {
            return kind != &machine_tpm_part; /* that is on the command line */
        }
    }
    return false;
}

static int plug_part(const struct part_owner *owner, const json_t *parts, size_t index, struct error *err)
{
    const struct part_kind *kind = parts__kind(json_array_get(parts, index));
    const int boot_index = hardware__boot_index(parts, index);
    if (!is_in_qemu(kind)) {
        return STATUS_OK;
    }
    json_t *part = json_copy(json_array_get(parts, index));
    json_object_set_new(part, "at_start", json_true());
    if (boot_index >= 0) {
        json_object_set_new(part, "bootindex", json_integer(boot_index));
    }
    const int status = kind->attach(owner, part, err) == STATUS_OK
                           ? STATUS_OK
                           : error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
    json_decref(part);
    return status;
}

int hardware__plug(struct host *host, const char *key, struct error *err)
{
    const struct part_owner owner = {host, key, 0};
    json_t *parts = devices__recorded(host, key, "started");
    int status =
        parts != NULL ? STATUS_OK : error_set(err, STATUS_INTERNAL, "The record of the instance's devices is missing");
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        status = plug_part(&owner, parts, i, err);
    }
    json_decref(parts);
    return status;
}

/* ---- parts ---- */

int64_t hardware__number(const json_t *part, const char *key)
{
    return json_integer_value(json_object_get(part, key));
}

bool hardware__flag(const json_t *part, const char *key)
{
    return json_is_true(json_object_get(part, key));
}

void hardware__copy_field(json_t *to, const json_t *from, const char *name)
{
    if (json_object_set(to, name, json_object_get(from, name)) < 0) {
        json_object_del(to, name);
    }
}

bool hardware__differ_only_in(const json_t *a, const json_t *b, const char *const *keys)
{
    json_t *first = json_copy((json_t *)a), *second = json_copy((json_t *)b);
    for (size_t i = 0; keys[i] != NULL; i++) {
        json_object_del(first, keys[i]);
        json_object_del(second, keys[i]);
    }
    const bool same = json_equal(first, second) != 0;
    json_decref(first);
    json_decref(second);
    return same;
}

char *hardware__file(const struct part_owner *owner, const json_t *part, const char *suffix)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    return runtime_file(owner->host, owner->key, "%s.%s", id, suffix);
}

/* ---- QMP ---- */

int hardware__run(const struct part_owner *owner, const char *execute, json_t *arguments, struct error *err)
{
    return qemu__qmp(owner->host, owner->key, execute, arguments, -1, NULL, err);
}

int hardware__pass_named(const struct part_owner *owner, const char *name, int fd, struct error *err)
{
    const int status = qemu__qmp(owner->host, owner->key, "getfd", json_pack("{s:s}", "fdname", name), fd, NULL, err);
    close(fd);
    return status;
}

int hardware__pass_file(const struct part_owner *owner, int fd, int64_t *set, struct error *err)
{
    json_t *result = NULL;
    const int status = qemu__qmp(owner->host, owner->key, "add-fd", NULL, fd, &result, err);
    *set = hardware__number(result, "fdset-id");
    json_decref(result);
    close(fd);
    return status;
}

void hardware__drop_file(const struct part_owner *owner, int64_t set)
{
    /* This fails only if QEMU has dropped the set or has exited. */
    hardware__run(owner, "remove-fd", json_pack("{s:I}", "fdset-id", (json_int_t)set), ERROR_IGNORED);
}

int hardware__is_plugged(const struct part_owner *owner, const json_t *part, bool *out, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    struct error why = ERROR_INIT;
    *out = false;
    if (hardware__flag(part, "at_start")) {
        return STATUS_OK;
    }
    hardware__id(part, id);
    const int status = hardware__run(
        owner, "qom-get", json_pack("{s:s+, s:s}", "path", "/machine/peripheral/", id, "property", "type"), &why);
    *out = status == STATUS_OK;
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}

/* The mark says that the guest has been asked to release the device, which cannot be withdrawn. */
static void mark_unplugging(const struct part_owner *owner, const json_t *part, bool on)
{
    char *path = hardware__file(owner, part, "unplug");
    if (on) {
        file_write_atomic(path, "", 0, 0600, ERROR_IGNORED); /* without it, only the health condition is missing */
    } else {
        unlink(path);
    }
    free(path);
}

/* A device of the host makes QEMU allocate and pin all of the memory. Only a start adds such a device. */
static int add_pinning_device(const struct part_owner *owner, json_t *arguments, struct error *err)
{
    json_t *status = NULL;
    if (machine__status(owner->host, owner->key, &status, err) != STATUS_OK) {
        json_decref(arguments);
        return (int)err->code;
    }
    const int64_t bytes = hardware__number(json_object_get(status, "machine"), "memory");
    json_decref(status);
    return qemu__qmp_with_memory(owner->host, owner->key, "device_add", arguments, bytes, NULL, err);
}

int hardware__add_device(const struct part_owner *owner, const json_t *part, json_t *arguments, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    json_object_set_new(arguments, "id", json_string(id));
    if (json_object_get(part, "port") != NULL) {
        json_object_set_new(arguments, "bus", json_sprintf("port%d", (int)hardware__number(part, "port")));
        json_object_set_new(arguments, "addr", json_sprintf("00.%d", (int)hardware__number(part, "function")));
    }
    if (json_object_get(part, "bootindex") != NULL) {
        json_object_set(arguments, "bootindex", json_object_get(part, "bootindex"));
    }
    mark_unplugging(owner, part, false);
    if (parts__kind(part) == &vfio_part) {
        return add_pinning_device(owner, arguments, err);
    }
    return hardware__run(owner, "device_add", arguments, err);
}

static int check_running(const struct part_owner *owner, const json_t *part, struct error *err)
{
    json_t *result = NULL;
    if (qemu__qmp(owner->host, owner->key, "query-status", NULL, -1, &result, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool running = hardware__flag(result, "running");
    json_decref(result);
    return running ? STATUS_OK
                   : error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION,
                                   "Device \"%s\" cannot be removed while the virtual machine is frozen",
                                   part_text(part, "device"));
}

int hardware__remove_device(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const int64_t until = time_mono_ms() + (int64_t)RELEASE_MS_MAX * host_patience;
    const bool is_pci = json_object_get(part, "port") != NULL;
    struct error refusal = ERROR_INIT;
    char id[HARDWARE_ID_BYTES];
    bool plugged = false;
    hardware__id(part, id);
    if (hardware__is_plugged(owner, part, &plugged, err) != STATUS_OK ||
        (plugged && is_pci && check_running(owner, part, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (plugged) { /* QEMU refuses this while an earlier request is pending, which is then awaited again. */
        hardware__run(owner, "device_del", json_pack("{s:s}", "id", id), &refusal);
    }
    while (plugged && time_mono_ms() < until && !owner->host->stopping) {
        if (hardware__is_plugged(owner, part, &plugged, err) != STATUS_OK) {
            return (int)err->code;
        }
        poll(NULL, 0, plugged ? RELEASE_POLL_MS : 0);
    }
    mark_unplugging(owner, part, plugged);
    if (plugged) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The guest did not release device \"%s\"; try again, or stop the virtual machine%s%s",
                         part_text(part, "device"), refusal.code != STATUS_OK ? ": " : "", refusal.text);
    }
    return STATUS_OK;
}

const char *hardware__find_fault(const struct part_owner *owner, const json_t *part, struct arena *arena)
{
    char *path = hardware__file(owner, part, "unplug");
    const bool asked = access(path, F_OK) == 0;
    bool plugged = true;
    free(path);
    return asked && hardware__is_plugged(owner, part, &plugged, ERROR_IGNORED) == STATUS_OK && !plugged
               ? "the guest has released it after a removal had timed out; remove it again"
               : NULL;
}

/* ---- processes that serve a device ---- */

void hardware__stop_server(const struct part_owner *owner, const json_t *part)
{
    char *lock = hardware__file(owner, part, "lock"), *log = hardware__file(owner, part, "log"),
         *socket = hardware__file(owner, part, "sock");
    device_process_end(lock);
    unlink(log);
    unlink(socket);
    free(lock);
    free(log);
    free(socket);
}

json_t *hardware__describe_server(const struct part_owner *owner, const json_t *part)
{
    static const char *const files[] = {"lock", "log", "sock"};
    json_t *in = json_copy((json_t *)part);
    for (size_t i = 0; i < countof(files); i++) {
        char *path = hardware__file(owner, part, files[i]);
        json_object_set_new(in, files[i], json_string(path));
        free(path);
    }
    return in;
}

int hardware__start_server(const struct part_owner *owner, const json_t *part, const char *command, struct error *err)
{
    json_t *in = hardware__describe_server(owner, part);
    hardware__stop_server(owner, part); /* of an interrupted attempt */
    if (host__helper(owner->host, command, in, HELPER_START_MS_MAX, NULL, err) != STATUS_OK) {
        hardware__stop_server(owner, part); /* it may have started after the time limit */
        return (int)err->code;
    }
    return STATUS_OK;
}

const char *hardware__find_server_fault(const struct part_owner *owner, const json_t *part, struct arena *arena)
{
    char *lock = hardware__file(owner, part, "lock");
    const bool runs = device_process_runs(lock);
    free(lock);
    return runs ? hardware__find_fault(owner, part, arena) : "its process has exited";
}
