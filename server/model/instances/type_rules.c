/* See type_rules.h. */
#include "type_rules.h"

#include "key_rules.h"
#include "proto/core/hint.h"
#include "server/model/machines/machine_identity.h"
#include "server/model/machines/raw_qemu.h"

enum { MACHINE_CPUS_MAX = 255 };

/* ---- keys ---- */

int instance_key_check_type(const char *name, enum instance_type type, struct error *err)
{
    const struct config_key *key = key_find(&instance_keys, NULL, name);
    if (type == INSTANCE_TYPE_CONTAINER || key == NULL || key_has_variant(key, instance_type_name(type))) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid config: %.255s: only containers can have this key", name);
}

int machine_check_memory(const char *limit, struct error *err)
{
    int64_t bytes = 0;
    if (str_empty(limit)) {
        return STATUS_OK;
    }
    if (strchr(limit, '%') != NULL) {
        return memory_limit_parse(limit, 100, &bytes) != 0 || bytes <= 100
                   ? STATUS_OK
                   : error_set(err, STATUS_INVALID_ARGUMENT,
                               "Invalid config: limits.memory: a virtual machine can have at most 100%%");
    }
    if (size_parse(limit, &bytes) != 0 || bytes >= (int64_t)MACHINE_MEMORY_MIB_MIN << 20) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Invalid config: limits.memory: a virtual machine needs at least %dMiB, not \"%.64s\"",
                     MACHINE_MEMORY_MIB_MIN, limit);
}

int machine_check_cpus(const char *limit, struct error *err)
{
    int64_t count = 0;
    if (str_empty(limit) || cpu_limit_parse(limit, &count, ERROR_IGNORED) != STATUS_OK || count <= MACHINE_CPUS_MAX) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Invalid config: limits.cpu: a virtual machine can have at most %d CPUs", MACHINE_CPUS_MAX);
}

int machine_check_raw(const char *arguments, const char *sections, struct error *err)
{
    json_t *parsed = raw_qemu_arguments(arguments, err);
    if (parsed == NULL) {
        return error_prefix(err, "Invalid config: raw.qemu");
    }
    json_array_clear(parsed);
    const int status = raw_qemu_override(parsed, sections, err);
    json_decref(parsed);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Invalid config: raw.qemu.conf");
}

static bool is_true(const char *value)
{
    bool flag = false;
    return value != NULL && parse_bool(value, &flag) == 0 && flag;
}

int machine_check_firmware(const char *csm, const char *secureboot, struct error *err)
{
    if (!is_true(csm) || !key_bool(&instance_keys, "security.secureboot", secureboot)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid config: security.csm: a BIOS has no Secure Boot");
    return error_hint(err, "set security.secureboot=false");
}

/* ---- devices ---- */

bool machine_source_is_cd(const char *path)
{
    const size_t length = strlen(path);
    return length > strlen(".iso") && strcasecmp(path + length - strlen(".iso"), ".iso") == 0;
}

bool device_type_applies(const char *device_type, enum instance_type type)
{
    return type == INSTANCE_TYPE_MACHINE ? !words_contain("unix-char unix-block unix-hotplug infiniband", device_type)
                                         : !str_eq(device_type, "pci");
}

/* An option that is switched off asks for nothing. */
static int refuse_options(const struct device *device, const char *options, const char *format, struct error *err)
{
    char name[WORD_BYTES_MAX];
    while (words_next(&options, name)) {
        const char *value = device_get(device, name);
        bool on = true;
        if (value != NULL && (parse_bool(value, &on) != 0 || on)) {
            return device__invalid(device, err, format, name);
        }
    }
    return STATUS_OK;
}

static int check_container_device(const struct device *device, const char *type, struct error *err)
{
    const bool has_path = device_get(device, "path") != NULL;
    if (str_eq(type, "tpm") && !has_path) {
        return device__invalid(device, err, "Invalid value for device option \"path\": %s", "Required value");
    }
    const char *connected = device_get(device, "connected"), *nictype = device_get(device, "nictype");
    if (connected != NULL && !is_true(connected) && words_contain("ipvlan macvlan physical sriov", nictype)) {
        return device__invalid(device, err,
                               "A container's NIC of type %s cannot have connected=false; use attached=false", nictype);
    }
    if (!str_eq(type, "disk")) {
        return STATUS_OK;
    }
    if (!has_path) {
        return device__invalid(device, err, "Disk entry is missing the required \"source\" or \"path\" property%s", "");
    }
    if (device_get(device, "pool") == NULL && device_source_is_generated(device_get(device, "source"))) {
        return device__invalid(device, err, "Disks with source=%s are only supported by virtual machines",
                               device_get(device, "source"));
    }
    return refuse_options(device, "io.bus io.cache io.sector_size " DRIVE_ID_OPTIONS,
                          "Option \"%s\" is only supported by virtual machines", err);
}

/* Only the member knows whether a volume is a CD. */
static int check_sata_disk(const struct device *device, struct error *err)
{
    const char *source = device_get(device, "source");
    const bool is_disk =
        source == NULL || (device_get(device, "pool") == NULL && source[0] == '/' && !machine_source_is_cd(source));
    if (is_disk && is_true(device_get(device, "readonly"))) {
        return device__invalid(device, err, "A disk with io.bus=sata cannot have %s", "readonly=true");
    }
    if (str_eq(device_get(device, "io.sector_size"), "4096")) {
        return device__invalid(device, err, "A disk with io.bus=sata cannot have %s", "io.sector_size=4096");
    }
    return STATUS_OK;
}

static int check_machine_device(const struct device *device, const char *type, struct error *err)
{
    if (str_eq(type, "proxy") && !is_true(device_get(device, "nat"))) {
        return device__invalid(device, err, "A proxy of a virtual machine needs %s", "nat=true");
    }
    if (str_eq(type, "nic") && str_eq(device_get(device, "nictype"), "ipvlan")) {
        return device__invalid(device, err, "NICs of type \"%s\" are only supported by containers", "ipvlan");
    }
    if (!str_eq(type, "disk")) {
        return STATUS_OK;
    }
    if (device_get(device, "pool") == NULL && str_eq(device_get(device, "source"), DEVICE_TMPFS)) {
        return device__invalid(device, err, "Disks with source=%s are only supported by containers", DEVICE_TMPFS);
    }
    if (str_eq(device_get(device, "io.bus"), "sata") && check_sata_disk(device, err) != STATUS_OK) {
        return (int)err->code;
    }
    return refuse_options(device, "propagation recursive initial.copy", "Option \"%s\" is only supported by containers",
                          err);
}

int device_check_type(const struct device *device, enum instance_type type, struct error *err)
{
    const char *device_type = device_get(device, "type");
    const bool machine = type == INSTANCE_TYPE_MACHINE;
    if (!device_type_applies(device_type, type)) {
        return device__invalid(device, err,
                               machine ? "Unsupported device type: devices of type %s are for containers"
                                       : "Unsupported device type: devices of type %s are for virtual machines",
                               device_type);
    }
    return machine ? check_machine_device(device, device_type, err) : check_container_device(device, device_type, err);
}
