/* PCI devices and GPUs of the host that are passed to a virtual machine with VFIO. The host's driver lets go of them
 * for the machine's run. The file vfio/<address> in the state directory records the owner and the previous driver. */
#include "hardware_parts.h"
#include "server/agent/devices/takeover.h"
#include "server/agent/qemu/capability.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/step.h"
#include "server/agent/system/sysfs.h"
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define PCI_DEVICES "/sys/bus/pci/devices"
#define VFIO_DRIVER "vfio-pci"
#define CLAIMS_DIRECTORY "vfio"
enum { SLOT_LENGTH = sizeof "0000:01:00." - 1 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* held from checking for a claim until writing it */

/* ---- describing a device ---- */

/* Whether the option is unset or equals this file of the device, which has the prefix 0x. */
static bool has_id(const struct device *device, const char *key, const char *address, const char *file)
{
    const char *wanted = device_get(device, key);
    char *text = sysfs_text(host_sysfs, PCI_DEVICES "/%s/%s", address, file);
    const bool same = wanted == NULL || (str_prefix(text, "0x") && strcasecmp(text + 2, wanted) == 0);
    free(text);
    return same;
}

static bool is_wanted_gpu(const struct device *device, const char *address, struct arena *arena)
{
    const char *id = device_get(device, "id"), *pci = device_get(device, "pci");
    char *class = sysfs_text(host_sysfs, PCI_DEVICES "/%s/class", address);
    const bool is_display = str_prefix(class, "0x03");
    free(class);
    return is_display && (pci == NULL || str_eq(pci_full_address(pci, arena), address)) &&
           (id == NULL || sysfs_exists(host_sysfs, PCI_DEVICES "/%s/drm/card%s", address, id)) &&
           has_id(device, "vendorid", address, "vendor") && has_id(device, "productid", address, "device");
}

static int find_gpu(const struct device_view *view, const struct device *device, const char **out, struct error *err)
{
    json_t *all = sysfs_names(host_sysfs, PCI_DEVICES, "");
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(all); i++) {
        const char *address = json_string_value(json_array_get(all, i));
        if (is_wanted_gpu(device, address, view->arena)) {
            *out = arena_strdup(view->arena, address);
            count++;
        }
    }
    json_decref(all);
    if (count == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "No GPU of this host matches its options");
    }
    return count == 1 ? STATUS_OK
                      : error_set(err, STATUS_FAILED_PRECONDITION,
                                  "%zu GPUs of this host match its options: select one with \"pci\"", count);
}

/* Lists the device and, for a GPU, the other functions of its card in its IOMMU group, such as the sound device. */
static json_t *list_functions(const char *address, const char *group, bool is_gpu, struct arena *arena)
{
    json_t *functions = json_pack("[s]", address);
    json_t *all = sysfs_names(host_sysfs, PCI_DEVICES, arena_strndup(arena, address, SLOT_LENGTH));
    for (size_t i = 0; i < json_array_size(all) && is_gpu; i++) {
        const char *other = json_string_value(json_array_get(all, i));
        char *theirs = sysfs_link(host_sysfs, PCI_DEVICES "/%s/iommu_group", other);
        if (!str_eq(other, address) && str_eq(theirs, group)) {
            json_array_append_new(functions, json_string(other));
        }
        free(theirs);
    }
    json_decref(all);
    return functions;
}

static int add_functions(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const bool is_gpu = str_eq(device_get(device, "type"), "gpu");
    const char *given = device_get(device, "address");
    const char *address = pci_full_address(given != NULL ? given : "", view->arena);
    if (is_gpu && find_gpu(view, device, &address, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!sysfs_exists(host_sysfs, PCI_DEVICES "/%s/class", address)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "This host has no PCI device %s", address);
    }
    char *link = sysfs_link(host_sysfs, PCI_DEVICES "/%s/iommu_group", address);
    const char *group = arena_strdup(view->arena, link);
    free(link);
    if (str_empty(group)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "PCI device %s has no IOMMU group: enable the IOMMU in the host's firmware and kernel",
                         address);
    }
    json_object_set_new(part, "group", json_string(group));
    json_object_set_new(part, "functions", list_functions(address, group, is_gpu, view->arena));
    return STATUS_OK;
}

bool qemu_has_pci_device(const struct device *device, struct arena *arena)
{
    const struct device_view view = {.arena = arena};
    json_auto_t *part = json_object();
    struct error err = ERROR_INIT;
    return add_functions(&view, device, part, &err) == STATUS_OK;
}

static json_t *describe_selection(const struct device *device)
{
    static const char *const keys[] = {"type", "address", "pci", "id", "vendorid", "productid"};
    json_t *selection = json_object();
    for (size_t i = 0; i < countof(keys); i++) {
        json_object_set_new(selection, keys[i], json_string(device_get(device, keys[i]))); /* ignores NULL */
    }
    return selection;
}

static int choose_hardware(struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    if (takeover__check_pci(view, device, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (add_functions(view, device, part, err) != STATUS_OK) {
        return error_prefix(err, "Failed to start device \"%s\"", device->name);
    }
    return hardware__choose_port(view, part, false, err);
}

int vfio__describe(struct device_view *view, const struct device *device, struct error *err)
{
    json_t *now = (json_t *)devices__now(view, device->name, vfio_part.name);
    json_t *part = json_pack("{s:s, s:s, s:o}", "device", device->name, "kind", vfio_part.name, "selection",
                             describe_selection(device));
    /* A GPU that a machine has is no DRM card any more, so it cannot be searched for again. */
    if (json_equal(json_object_get(now, "selection"), json_object_get(part, "selection"))) {
        json_object_update(part, now);
    } else if (choose_hardware(view, device, part, err) != STATUS_OK) {
        json_decref(part);
        return (int)err->code;
    }
    return hardware__add_fixed(view, part, err);
}

void vfio__plan(const json_t *part, struct qemu_plan *plan)
{
    char *group = xasprintf("/dev/vfio/%s", part_text(part, "group"));
    qemu__add_device_node(plan, "/dev/vfio/vfio");
    qemu__add_device_node(plan, group);
    json_object_set_new(plan->description, "lock_memory", json_true());
    free(group);
}

/* ---- the host's driver ---- */

static int write_sysfs(const char *directory, const char *file, const char *value, struct error *err)
{
    char *path = xasprintf("%s%s/%s", host_sysfs, directory, file);
    const int fd = open(path, O_WRONLY | O_TRUNC | O_CLOEXEC);
    const int status =
        fd >= 0 && dprintf(fd, "%s\n", value) > 0 ? STATUS_OK : error_errno(err, errno, "Failed to write %s", path);
    if (fd >= 0) {
        close(fd);
    }
    free(path);
    return status;
}

static bool has_driver(const char *address, const char *driver)
{
    char *bound = sysfs_link(host_sysfs, PCI_DEVICES "/%s/driver", address);
    const bool same = str_eq(bound, driver);
    free(bound);
    return same;
}

/* With an empty `driver`, the kernel chooses one. */
static int rebind(const char *address, const char *driver, struct error *err)
{
    char *directory = xasprintf(PCI_DEVICES "/%s", address);
    const bool done = write_sysfs(directory, "driver_override", driver, err) == STATUS_OK &&
                      (has_driver(address, "") || write_sysfs(directory, "driver/unbind", address, err) == STATUS_OK) &&
                      write_sysfs("/sys/bus/pci", "drivers_probe", address, err) == STATUS_OK;
    free(directory);
    return done ? STATUS_OK : (int)err->code;
}

static char *claim_path(const struct part_owner *owner, const char *address)
{
    return xasprintf("%s/" CLAIMS_DIRECTORY "/%s", owner->host->state_dir, address);
}

static int write_claim(const struct part_owner *owner, const json_t *part, const char *address, const char *path,
                       struct error *err)
{
    char *directory = claim_path(owner, "");
    json_t *claim = json_pack("{s:s, s:s, s:b}", "instance", owner->key, "device", part_text(part, "device"), "restore",
                              !has_driver(address, VFIO_DRIVER));
    char *text = json_dumps(claim, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    const bool written = dir_make(directory, 0700, err) == STATUS_OK &&
                         file_write_atomic(path, text, strlen(text), 0600, err) == STATUS_OK;
    free(text);
    free(directory);
    json_decref(claim);
    return written ? STATUS_OK : (int)err->code;
}

static int claim_function(const struct part_owner *owner, const json_t *part, const char *address, struct error *err)
{
    char *path = claim_path(owner, address);
    pthread_mutex_lock(&lock);
    json_t *claim = json_load_file(path, 0, NULL);
    const int status = claim == NULL
                           ? write_claim(owner, part, address, path, err)
                           : error_set(err, STATUS_FAILED_PRECONDITION, "PCI device %s is in use by instance \"%s\"",
                                       address, part_text(claim, "instance"));
    pthread_mutex_unlock(&lock);
    json_decref(claim);
    free(path);
    return status;
}

static int take_functions(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const json_t *functions = json_object_get(part, "functions");
    if (!sysfs_exists(host_sysfs, "/sys/bus/pci/drivers/" VFIO_DRIVER) &&
        kernel_modules_need("vfio_pci", true, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(functions); i++) {
        const char *address = json_string_value(json_array_get(functions, i));
        if (claim_function(owner, part, address, err) != STATUS_OK ||
            (!has_driver(address, VFIO_DRIVER) && rebind(address, VFIO_DRIVER, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void return_functions(const struct part_owner *owner, const json_t *part)
{
    const json_t *functions = json_object_get(part, "functions");
    for (size_t i = 0; i < json_array_size(functions); i++) {
        const char *address = json_string_value(json_array_get(functions, i));
        char *path = claim_path(owner, address);
        json_t *claim = json_load_file(path, 0, NULL);
        struct error err = ERROR_INIT;
        if (str_eq(part_text(claim, "instance"), owner->key) &&
            str_eq(part_text(claim, "device"), part_text(part, "device"))) {
            /* After the host has rebooted, the device has its own driver again. */
            const bool ours = has_driver(address, VFIO_DRIVER) || has_driver(address, "");
            if (hardware__flag(claim, "restore") && ours && rebind(address, "", &err) != STATUS_OK) {
                log_warn("host.vfio", "instance=%s text=\"%s\"", owner->key, err.text);
            }
            unlink(path);
        }
        json_decref(claim);
        free(path);
    }
}

/* ---- the part ---- */

/* QEMU presents a slot to the guest when it gets function 0, so that comes last. */
static int attach_functions(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const json_t *functions = json_object_get(part, "functions");
    int status = hardware__flag(part, "at_start") ? STATUS_OK : hardware__refuse_change(owner, part, err);
    for (size_t i = json_array_size(functions); i > 0 && status == STATUS_OK; i--) {
        json_t *address = json_array_get(functions, i - 1), *function = json_copy((json_t *)part);
        json_object_set(function, "unit", address);
        json_object_set_new(function, "function", json_integer((json_int_t)i - 1));
        status = hardware__add_device(owner, function,
                                      json_pack("{s:s, s:O, s:b}", "driver", "vfio-pci", "host", address,
                                                "multifunction", json_array_size(functions) > 1),
                                      err);
        json_decref(function);
    }
    return status;
}

const struct part_kind vfio_part = {.name = "vfio",
                                    .by_start = true,
                                    .attach = attach_functions,
                                    .detach = hardware__refuse_change,
                                    .ended = return_functions,
                                    .prepare = take_functions};
