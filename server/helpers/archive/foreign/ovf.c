/* See ovf.h. Exporters disagree about namespaces and letter case, so only local names are compared, in any case. The
 * versions 0.9, 1 and 2 of the format are read, with the extensions of VMware, VirtualBox and oVirt. */
#include "ovf.h"

#include "server/model/machines/ovf_environment.h"
#include <ctype.h>
#include <libxml/parser.h>
#include <libxml/parserInternals.h>
#include <stdckdint.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum resource_type { /* of CIM_ResourceAllocationSettingData */
                     RESOURCE_CPU = 3,
                     RESOURCE_MEMORY = 4,
                     RESOURCE_IDE = 5,
                     RESOURCE_SCSI = 6,
                     RESOURCE_NIC = 10,
                     RESOURCE_CD = 15,
                     RESOURCE_DVD = 16,
                     RESOURCE_DISK = 17,
                     RESOURCE_LOGICAL_DISK = 31,
};
enum { ITEMS_MAX = 1024, PRINTABLE_BYTES_MAX = 128, MAC_DIGITS = 12, MIB = 1 << 20 };

/* An instance has at most 1,024 keys of 64 KiB, and one of them lists the properties. vCenter's OVA has about 150. */
enum { PROPERTIES_MAX = 4096, PASSED_PROPERTIES_MAX = 500, VALUE_BYTES_MAX = 64 << 10 };

struct reading {
    struct arena *arena;
    const xmlNode *envelope, *system, *hardware;
    const char *configuration; /* the default deployment option, or "" */
    const xmlNode *used[OVF_DRIVES_MAX];
    const char *drive_ids[OVF_DRIVES_MAX];
    const char *nic_ids[OVF_NICS_MAX];
    struct ovf_machine *out;
};

const char *ovf__printable(const char *text, struct arena *arena)
{
    char *copy = arena_strndup(arena, text, strnlen(text, PRINTABLE_BYTES_MAX));
    for (char *c = copy; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            *c = '?';
        }
    }
    return copy;
}

/* ---- the tree; each function accepts NULL as a node ---- */

static bool same(const char *a, const char *b)
{
    return strcasecmp(a, b) == 0;
}

/* A name keeps its prefix if the document does not declare that. */
static const char *local_name(const void *name)
{
    const char *colon = strrchr(name, ':');
    return colon != NULL ? colon + 1 : name;
}

/* The text of a list of nodes, which belongs to the document. */
static const char *text_of(const xmlNode *node)
{
    while (node != NULL && node->type != XML_TEXT_NODE) {
        node = node->next;
    }
    if (node == NULL || node->content == NULL) {
        return "";
    }
    return (const char *)node->content + strspn((const char *)node->content, " \t\r\n");
}

static const char *attribute(const xmlNode *node, const char *name)
{
    for (const xmlAttr *one = node != NULL ? node->properties : NULL; one != NULL; one = one->next) {
        if (same(local_name(one->name), name)) {
            return text_of(one->children);
        }
    }
    return "";
}

/* Version 0.9 and oVirt write <Section xsi:type="ovf:NAME_Type"> for <NAME>. */
static bool is_element(const xmlNode *node, const char *name)
{
    if (node->type != XML_ELEMENT_NODE) {
        return false;
    }
    const char *own = local_name(node->name);
    if (!same(own, "Section") && !same(own, "Content")) {
        return same(own, name);
    }
    const char *type = local_name(attribute(node, "type"));
    return str_prefix(type, name) && same(type + strlen(name), "_Type");
}

/* Returns the next such element below `top`, in the order of the document. `node` is `top` for the first one. */
static const xmlNode *find_next(const xmlNode *top, const xmlNode *node, const char *name)
{
    while (node != NULL) {
        if (node->type == XML_ELEMENT_NODE && node->children != NULL) {
            node = node->children;
        } else {
            while (node != top && node->next == NULL) {
                node = node->parent;
            }
            node = node != top ? node->next : NULL;
        }
        if (node != NULL && is_element(node, name)) {
            return node;
        }
    }
    return NULL;
}

static const xmlNode *find(const xmlNode *top, const char *name)
{
    return find_next(top, top, name);
}

static const xmlNode *find_with(const xmlNode *top, const char *name, const char *key, const char *value)
{
    const xmlNode *node = find(top, name);
    while (node != NULL && !str_eq(attribute(node, key), value)) {
        node = find_next(top, node, name);
    }
    return node;
}

/* The text of a child, without the white space around it. */
static const char *field(const struct reading *in, const xmlNode *node, const char *name)
{
    const xmlNode *child = node != NULL ? node->children : NULL;
    while (child != NULL && !is_element(child, name)) {
        child = child->next;
    }
    const char *text = child != NULL ? text_of(child->children) : "";
    size_t length = strlen(text);
    while (length > 0 && isspace((unsigned char)text[length - 1])) {
        length--;
    }
    return text[length] == '\0' ? text : arena_strndup(in->arena, text, length);
}

static bool is_true(const char *text)
{
    bool value = false;
    return parse_bool(text, &value) == 0 && value;
}

/* A missing value is neither. */
static bool is_false(const char *text)
{
    bool value = true;
    return parse_bool(text, &value) == 0 && !value;
}

/* ---- quantities ---- */

/* Parses "byte * 2^20", "byte*1024*1024" or "MegaBytes". Returns 0 if the text is invalid. */
static int64_t parse_unit(const char *text)
{
    static const char *const names[][2] = {{"KiloByte", "KB"}, {"MegaByte", "MB"}, {"GigaByte", "GB"}};
    enum { EXPONENT_MAX = 62 };
    for (size_t i = 0; i < countof(names); i++) {
        if (strncasecmp(text, names[i][0], strlen(names[i][0])) == 0 || same(text, names[i][1])) {
            return INT64_C(1024) << 10 * i;
        }
    }
    if (strncasecmp(text, "byte", strlen("byte")) != 0) {
        return 0;
    }
    int64_t unit = 1;
    text += strlen("byte");
    for (text += strspn(text, "s "); *text == '*'; text += strspn(text, " ")) {
        char *end = NULL;
        const long long base = strtoll(text + 1, &end, 10);
        text = end + strspn(end, " ");
        long long exponent = *text == '^' ? strtoll(text + 1, &end, 10) : 1;
        text = end;
        if (base <= 0 || exponent < 0 || exponent > EXPONENT_MAX) {
            return 0;
        }
        while (exponent-- > 0) {
            if (ckd_mul(&unit, unit, base)) {
                return 0;
            }
        }
    }
    return *text == '\0' ? unit : 0;
}

/* Returns 0 if the quantity is invalid. */
static int64_t parse_bytes(const char *number, const char *unit, int64_t default_unit)
{
    int64_t count = 0, bytes = 0;
    return parse_i64(number, 1, INT64_MAX, &count) == 0 &&
                   !ckd_mul(&bytes, count, *unit != '\0' ? parse_unit(unit) : default_unit)
               ? bytes
               : 0;
}

/* The capacity may name a property, as in "${size}". */
static int64_t read_capacity(const struct reading *in, const xmlNode *disk)
{
    const char *capacity = attribute(disk, "capacity");
    if (str_prefix(capacity, "${")) {
        const char *key = arena_strndup(in->arena, capacity + 2, strcspn(capacity + 2, "}"));
        capacity = attribute(find_with(in->envelope, "Property", "key", key), "value");
    }
    return parse_bytes(capacity, attribute(disk, "capacityAllocationUnits"), 1);
}

/* ---- drives ---- */

static bool is_item(const xmlNode *node)
{
    return is_element(node, "Item") || is_element(node, "StorageItem") || is_element(node, "EthernetPortItem");
}

static const xmlNode *find_controller(const struct reading *in, const xmlNode *item)
{
    const char *parent = field(in, item, "Parent");
    for (const xmlNode *node = in->hardware->children; node != NULL && *parent != '\0'; node = node->next) {
        if (is_item(node) && str_eq(field(in, node, "InstanceID"), parent)) {
            return node;
        }
    }
    return NULL;
}

static const char *name_controller(const struct reading *in, const xmlNode *item)
{
    int64_t type = 0;
    if (parse_i64(field(in, find_controller(in, item), "ResourceType"), RESOURCE_IDE, RESOURCE_SCSI, &type) != 0) {
        return "";
    }
    return type == RESOURCE_IDE ? "IDE" : "SCSI";
}

/* The controllers of other hypervisors do not exist here, but nearly every guest can boot from SATA. */
static const char *choose_bus(const struct reading *in, const xmlNode *item, const xmlNode *disk)
{
    const char *controller = attribute(disk, "disk-interface");
    if (*controller == '\0') {
        controller = field(in, find_controller(in, item), "ResourceSubType");
    }
    if (same(controller, "VirtIO") && *attribute(disk, "disk-interface") != '\0') {
        return "virtio-blk";
    }
    if (strncasecmp(controller, "virtio", strlen("virtio")) == 0) {
        return "";
    }
    return strcasestr(controller, "nvme") != NULL ? "nvme" : "sata";
}

static bool leaves_archive(const char *file)
{
    return file[0] == '/' || file[0] == '\\' || strstr(file, ":/") != NULL || strstr(file, ":\\") != NULL ||
           str_prefix(file, "../") || strstr(file, "/../") != NULL;
}

static int read_file_reference(const struct reading *in, const char *id, struct ovf_drive *drive, struct error *err)
{
    const xmlNode *file = find_with(find(in->envelope, "References"), "File", "id", id);
    drive->file = arena_strdup(in->arena, attribute(file, "href"));
    drive->chunked = *attribute(file, "chunkSize") != '\0';
    if (*drive->file == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor lacks the file with the ID \"%s\"",
                         ovf__printable(id, in->arena));
    }
    if (leaves_archive(drive->file)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor refers to \"%s\", which is outside the OVA",
                         ovf__printable(drive->file, in->arena));
    }
    return STATUS_OK;
}

static int read_disk(const struct reading *in, const xmlNode *disk, struct ovf_drive *drive, struct error *err)
{
    const char *id = ovf__printable(attribute(disk, "diskId"), in->arena), *file = attribute(disk, "fileRef");
    drive->capacity = read_capacity(in, disk);
    if (*attribute(disk, "parentRef") != '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The OVA's disk \"%s\" has only the differences from another; export the machine without "
                         "snapshots",
                         id);
    }
    if (*file != '\0') {
        return read_file_reference(in, file, drive, err);
    }
    return drive->capacity > 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's blank disk \"%s\" has no valid capacity", id);
}

/* HostResource is "ovf:/disk/ID" or "ovf:/file/ID", in several spellings. A CD drive may also be empty, or name a drive
 * of the former host. */
static int read_drive(struct reading *in, const xmlNode *item, bool cd, struct error *err)
{
    struct ovf_machine *out = in->out;
    const char *resource = field(in, item, "HostResource"), *slash = strrchr(resource, '/');
    const char *id = slash != NULL ? slash + 1 : resource;
    const bool is_file = strstr(resource, "file/") != NULL;
    const xmlNode *node = is_file ? find_with(find(in->envelope, "References"), "File", "id", id)
                                  : find_with(find(in->envelope, "DiskSection"), "Disk", "diskId", id);
    if (*resource == '\0' || (node == NULL && cd && !is_file)) {
        return STATUS_OK;
    }
    if (node == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor attaches \"%s\", but does not describe it",
                         ovf__printable(resource, in->arena));
    }
    /* VMware's appliances describe one blank disk for each size, and every item that names it is another drive. */
    const bool is_blank = !is_file && *attribute(node, "fileRef") == '\0';
    const char *drive_id = field(in, item, "InstanceID");
    bool is_repeated = false;
    for (size_t i = 0; i < out->drive_count; i++) {
        if (in->used[i] == node && (!is_blank || str_eq(in->drive_ids[i], drive_id))) {
            return STATUS_OK;
        }
        is_repeated |= in->used[i] == node;
    }
    if (out->drive_count == OVF_DRIVES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's machine has more than %d drives", OVF_DRIVES_MAX);
    }
    in->used[out->drive_count] = node;
    in->drive_ids[out->drive_count] = drive_id;
    out->unattached -= !is_file && !is_repeated;
    struct ovf_drive *drive = &out->drives[out->drive_count++];
    *drive = (struct ovf_drive){.bus = cd ? "sata" : choose_bus(in, item, node), .cd = cd};
    drive->former_controller = !cd && str_eq(drive->bus, "sata") ? name_controller(in, item) : "";
    return is_file ? read_file_reference(in, id, drive, err) : read_disk(in, node, drive, err);
}

/* ---- NICs ---- */

void ovf__read_address(const char *text, char out[OVF_ADDRESS_BYTES])
{
    char digits[MAC_DIGITS + 1] = "";
    size_t count = 0;
    for (; *text != '\0'; text++) {
        if (isxdigit((unsigned char)*text) && count < MAC_DIGITS) {
            digits[count++] = (char)tolower((unsigned char)*text);
        } else if (strchr(":-.", *text) == NULL) {
            return;
        }
    }
    if (count < MAC_DIGITS || strchr("02468ace", digits[1]) == NULL || strspn(digits, "0") == MAC_DIGITS) {
        return;
    }
    for (size_t i = 0; i < MAC_DIGITS / 2; i++) {
        memcpy(out + 3 * i, digits + 2 * i, 2);
        out[3 * i + 2] = i + 1 < MAC_DIGITS / 2 ? ':' : '\0';
    }
}

static int read_nic(struct reading *in, const xmlNode *item, struct error *err)
{
    const char *id = field(in, item, "InstanceID"), *model = field(in, item, "ResourceSubType");
    for (size_t i = 0; i < in->out->nic_count && *attribute(item, "configuration") != '\0'; i++) {
        if (str_eq(in->nic_ids[i], id)) {
            return STATUS_OK;
        }
    }
    if (in->out->nic_count == OVF_NICS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's machine has more than %d NICs", OVF_NICS_MAX);
    }
    in->nic_ids[in->out->nic_count] = id;
    struct ovf_nic *nic = &in->out->nics[in->out->nic_count++];
    nic->network = ovf__printable(field(in, item, "Connection"), in->arena);
    nic->virtio = strcasestr(model, "virtio") != NULL || str_eq(model, "3"); /* oVirt's number */
    nic->unplugged = is_false(field(in, item, "AutomaticAllocation")) || is_false(field(in, item, "Linked")) ||
                     is_false(field(in, item, "Plugged")); /* the last two are oVirt's */
    ovf__read_address(field(in, item, "Address"), nic->address);
    ovf__read_address(field(in, item, "MACAddress"), nic->address);
    return STATUS_OK;
}

/* ---- the machine ---- */

static bool lists_word(const char *list, const char *word)
{
    for (size_t length; (length = strcspn(list += strspn(list, " "), " ")) > 0; list += length) {
        if (length == strlen(word) && strncmp(list, word, length) == 0) {
            return true;
        }
    }
    return false;
}

/* Other items belong to another deployment option, or give the limits of a quantity. */
static bool applies(const struct reading *in, const xmlNode *item)
{
    const char *list = attribute(item, "configuration"), *bound = attribute(item, "bound");
    return !same(bound, "min") && !same(bound, "max") &&
           (*list == '\0' || *in->configuration == '\0' || lists_word(list, in->configuration));
}

static int refuse_quantity(const struct reading *in, const char *what, const xmlNode *item, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor has an invalid %s: \"%s\" in the unit \"%s\"",
                     what, ovf__printable(field(in, item, "VirtualQuantity"), in->arena),
                     ovf__printable(field(in, item, "AllocationUnits"), in->arena));
}

static int read_item(struct reading *in, const xmlNode *item, struct error *err)
{
    const char *quantity = field(in, item, "VirtualQuantity");
    int64_t type = 0;
    if (parse_i64(field(in, item, "ResourceType"), 0, INT64_MAX, &type) != 0) {
        return STATUS_OK;
    }
    if (type == RESOURCE_CPU && *quantity != '\0') {
        return parse_i64(quantity, 1, UINT16_MAX, &in->out->cpus) == 0
                   ? STATUS_OK
                   : refuse_quantity(in, "number of CPUs", item, err);
    }
    if (type == RESOURCE_MEMORY && *quantity != '\0') {
        in->out->memory_bytes = parse_bytes(quantity, field(in, item, "AllocationUnits"), MIB);
        return in->out->memory_bytes > 0 ? STATUS_OK : refuse_quantity(in, "amount of memory", item, err);
    }
    in->out->tpm |= same(field(in, item, "ResourceSubType"), "vmware.vtpm"); /* its type varies */
    const bool cd = type == RESOURCE_CD || type == RESOURCE_DVD;
    if (cd || type == RESOURCE_DISK || type == RESOURCE_LOGICAL_DISK) {
        return read_drive(in, item, cd, err);
    }
    return type == RESOURCE_NIC ? read_nic(in, item, err) : STATUS_OK;
}

static int read_items(struct reading *in, struct error *err)
{
    const xmlNode *options = find(in->envelope, "DeploymentOptionSection"), *disks = find(in->envelope, "DiskSection");
    const xmlNode *chosen = find_with(options, "Configuration", "default", "true");
    in->configuration = attribute(chosen != NULL ? chosen : find(options, "Configuration"), "id");
    for (const xmlNode *disk = find(disks, "Disk"); disk != NULL; disk = find_next(disks, disk, "Disk")) {
        in->out->unattached++;
    }
    size_t count = 0;
    for (const xmlNode *node = in->hardware->children; node != NULL; node = node->next) {
        if (is_item(node) && ++count > ITEMS_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor has more than %d items", ITEMS_MAX);
        }
        if (is_item(node) && applies(in, node) && read_item(in, node, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const char *vmware_setting(const struct reading *in, const char *key)
{
    const xmlNode *node = find_with(in->hardware, "Config", "key", key);
    return attribute(node != NULL ? node : find_with(in->hardware, "ExtraConfig", "key", key), "value");
}

/* Version 1.16 of VirtualBox's settings began to leave out the values that are true. An adapter that is not attached
 * has only the list of its other modes. */
static bool is_unplugged(const xmlNode *machine, const xmlNode *adapter)
{
    bool is_attached = false;
    for (const xmlNode *node = adapter->children; node != NULL; node = node->next) {
        is_attached |= node->type == XML_ELEMENT_NODE && !is_element(node, "DisabledModes");
    }
    const char *cable = attribute(adapter, "cable"), *version = attribute(machine, "version");
    const bool defaults_to_true = *version == '\0' || strverscmp(version, "1.16") >= 0;
    return !is_attached || (defaults_to_true ? is_false(cable) : !is_true(cable));
}

/* The modes that the adapter does not use are further down, in DisabledModes. */
static void read_isolation(const struct reading *in, const xmlNode *adapter, struct ovf_nic *nic)
{
    for (const xmlNode *node = adapter->children; node != NULL; node = node->next) {
        if (is_element(node, "InternalNetwork") || is_element(node, "HostOnlyInterface") ||
            is_element(node, "HostOnlyNetwork")) {
            const char *name = attribute(node, "name");
            nic->isolated = !nic->unplugged;
            nic->network = *name != '\0' ? ovf__printable(name, in->arena) : nic->network;
        }
    }
}

/* VirtualBox has about 40 such settings for each of its two firmwares. */
static const char *list_smbios_settings(const struct reading *in, const xmlNode *machine)
{
    enum { SETTINGS_MAX = 100 };
    const char *list = "";
    size_t count = 0;
    for (const xmlNode *node = find(machine, "ExtraDataItem"); node != NULL;
         node = find_next(machine, node, "ExtraDataItem")) {
        const char *name = strstr(attribute(node, "name"), "/Config/Dmi");
        if (name == NULL) {
            continue;
        }
        if (++count > SETTINGS_MAX) {
            return arena_printf(in->arena, "%s and more", list);
        }
        list = arena_printf(in->arena, "%s %s", list, ovf__printable(name + strlen("/Config/"), in->arena));
    }
    return list;
}

/* Reverses the bytes of each of the first three fields. */
static void swap_uuid(char uuid[OVF_UUID_BYTES])
{
    char *part = uuid;
    for (int i = 0; i < 3; i++) {
        const size_t length = strcspn(part, "-");
        for (char *left = part, *right = part + length - 2; left < right; left += 2, right -= 2) {
            const char pair[2] = {left[0], left[1]};
            memcpy(left, right, sizeof pair);
            memcpy(right, pair, sizeof pair);
        }
        part += length + 1;
    }
}

/* VMware, and VirtualBox unless it is told otherwise, store the first three fields as big-endian numbers. Windows reads
 * them as little-endian, and other systems do from SMBIOS 2.6 on, which VMware's hardware 13 has introduced. */
static void read_uuid(const struct reading *in, const xmlNode *machine, const xmlNode *box)
{
    enum { LITTLE_ENDIAN_HARDWARE = 13 };
    const char *text = box != NULL ? attribute(box, "uuid") : vmware_setting(in, "uuid");
    const char *hardware = field(in, find(in->hardware, "System"), "VirtualSystemType");
    if (*text == '\0') {
        text = attribute(machine, "uuid");
    }
    text += strspn(text, "{");
    const char *uuid = arena_strndup(in->arena, text, strcspn(text, "}"));
    if (!uuid_valid(uuid)) {
        return;
    }
    memcpy(in->out->uuid, uuid, OVF_UUID_BYTES);
    const bool stores_little = is_true(attribute(find(box, "SmbiosUuidLittleEndian"), "enabled"));
    const bool reads_little =
        in->out->windows ||
        (str_prefix(hardware, "vmx-") && strtol(hardware + strlen("vmx-"), NULL, 10) >= LITTLE_ENDIAN_HARDWARE);
    if (stores_little != reads_little) {
        swap_uuid(in->out->uuid);
    }
}

/* VirtualBox has the firmware and the MAC addresses only in a section of its own. */
static void read_extensions(const struct reading *in)
{
    struct ovf_machine *out = in->out;
    const xmlNode *machine = find(in->system, "Machine"), *box = find(machine, "Hardware"),
                  *network = find(box, "Network");
    const xmlNode *os = find(in->system, "OperatingSystemSection");
    const char *firmware = box != NULL ? attribute(find(box, "Firmware"), "type") : vmware_setting(in, "firmware");
    if (strncasecmp(firmware, "efi", strlen("efi")) == 0) {
        out->firmware = OVF_UEFI;
        out->secure_boot = is_true(vmware_setting(in, "bootOptions.efiSecureBootEnabled")) ||
                           is_true(vmware_setting(in, "uefi.secureBoot.enabled"));
    } else if (same(firmware, "bios")) {
        out->firmware = OVF_BIOS;
    }
    out->windows = strncasecmp(attribute(os, "osType"), "win", strlen("win")) == 0 ||
                   strcasestr(field(in, os, "Description"), "windows") != NULL ||
                   strcasestr(field(in, os, "OSType"), "windows") != NULL;
    const char *tpm = attribute(find(box, "TrustedPlatformModule"), "type");
    out->tpm |= *tpm != '\0' && !same(tpm, "None");
    read_uuid(in, machine, box);
    out->smbios_settings = list_smbios_settings(in, machine);
    size_t index = 0;
    for (const xmlNode *adapter = find(network, "Adapter"); adapter != NULL && index < out->nic_count;
         adapter = find_next(network, adapter, "Adapter")) {
        if (is_true(attribute(adapter, "enabled"))) {
            ovf__read_address(attribute(adapter, "MACAddress"), out->nics[index].address);
            out->nics[index].unplugged |= is_unplugged(machine, adapter);
            read_isolation(in, adapter, &out->nics[index]);
            out->nics[index++].virtio |= same(attribute(adapter, "type"), "virtio");
        }
    }
}

/* Element Value overrides the default for a deployment option. */
static const char *read_default(const struct reading *in, const xmlNode *property)
{
    for (const xmlNode *node = find(property, "Value"); node != NULL; node = find_next(property, node, "Value")) {
        if (*attribute(node, "configuration") != '\0' && applies(in, node)) {
            return attribute(node, "value");
        }
    }
    return attribute(property, "value");
}

static void add_property(const struct reading *in, const xmlNode *node)
{
    struct ovf_machine *out = in->out;
    const char *class = ovf__printable(attribute(node->parent, "class"), in->arena);
    const char *instance = ovf__printable(attribute(node->parent, "instance"), in->arena);
    const char *own = ovf__printable(attribute(node, "key"), in->arena), *value = read_default(in, node);
    const char *key = arena_printf(in->arena, "%s%s%s%s%s", class, *class != '\0' ? "." : "", own,
                                   *instance != '\0' ? "." : "", instance);
    /* A value such as "${autoIp:LAN}" is an expression for vCenter, and means nothing to the guest. */
    const bool is_expression = str_prefix(value, "${");
    const bool fits = out->property_count < PASSED_PROPERTIES_MAX && strlen(key) < PRINTABLE_BYTES_MAX &&
                      *own != '\0' && key[strspn(key, OVF_KEY_CHARACTERS)] == '\0' && strlen(value) <= VALUE_BYTES_MAX;
    out->properties = arena_grow(in->arena, out->properties, out->property_count, sizeof *out->properties);
    out->properties[out->property_count++] = (struct ovf_property){
        ovf__printable(key, in->arena), fits ? arena_strdup(in->arena, is_expression ? "" : value) : NULL};
}

static int read_properties(const struct reading *in, struct error *err)
{
    const char *transports = attribute(in->hardware, "transport");
    in->out->reads_cd = strcasestr(transports, "iso") != NULL; /* a list of words or URIs */
    for (const xmlNode *node = find(in->envelope, "Property"); node != NULL;
         node = find_next(in->envelope, node, "Property")) {
        if (!is_element(node->parent, "ProductSection")) { /* VirtualBox has other elements of this name */
            continue;
        }
        if (in->out->property_count == PROPERTIES_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor has more than %d properties",
                             PROPERTIES_MAX);
        }
        add_property(in, node);
    }
    return STATUS_OK;
}

static int read_envelope(struct reading *in, struct error *err)
{
    if (in->envelope == NULL || !is_element(in->envelope, "Envelope")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor has no element Envelope");
    }
    in->system = find(in->envelope, "VirtualSystem");
    if (find_next(in->envelope, in->system, "VirtualSystem") != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA has several machines; export each one separately");
    }
    in->hardware = find(in->system, "VirtualHardwareSection");
    if (in->hardware == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor describes no machine with hardware");
    }
    const char *name = field(in, in->system, "Name");
    in->out->name = ovf__printable(*name != '\0' ? name : attribute(in->system, "id"), in->arena);
    if (read_items(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_extensions(in);
    return read_properties(in, err);
}

/* ---- the document ---- */

/* Editors change the encoding without the declaration, so the bytes decide. libxml2 would refuse Latin-1 that is
 * declared as UTF-8, and UTF-8 that is declared as UTF-16. Skips the byte order mark. */
static const char *detect_encoding(const char **text, size_t *length)
{
    static const struct {
        const char *start;
        size_t length, skipped;
        const char *encoding;
    } starts[] = {{"\xff\xfe", 2, 2, "UTF-16LE"},
                  {"\xfe\xff", 2, 2, "UTF-16BE"},
                  {"<\0", 2, 0, "UTF-16LE"},
                  {"\0<", 2, 0, "UTF-16BE"},
                  {"\xef\xbb\xbf", 3, 3, "UTF-8"}};
    for (size_t i = 0; i < countof(starts); i++) {
        if (*length >= starts[i].length && memcmp(*text, starts[i].start, starts[i].length) == 0) {
            *text += starts[i].skipped;
            *length -= starts[i].skipped;
            return starts[i].encoding;
        }
    }
    *length = strnlen(*text, *length);
    for (; *length > 0 && isspace((unsigned char)**text); --*length) {
        ++*text;
    }
    return utf8_valid(*text, *length) ? "UTF-8" : "ISO-8859-1";
}

/* No entity is ever declared, so none can expand or name a file. */
static void stop_at_document_type(void *context, const xmlChar *name, const xmlChar *public, const xmlChar *system)
{
    *(bool *)((xmlParserCtxt *)context)->_private = true;
    xmlStopParser(context);
}

int ovf__read(const char *text, size_t length, struct arena *arena, struct ovf_machine *out, struct error *err)
{
    enum { OPTIONS = XML_PARSE_NONET | XML_PARSE_NOERROR | XML_PARSE_NOWARNING | XML_PARSE_NOCDATA };
    bool has_type = false;
    const char *encoding = detect_encoding(&text, &length);
    xmlParserCtxt *parser = xmlNewParserCtxt();
    if (parser == NULL) {
        core_oom();
    }
    covey_assert(length <= OVF_BYTES_MAX);
    parser->_private = &has_type;
    parser->sax->internalSubset = stop_at_document_type;
    xmlDoc *document = xmlCtxtReadMemory(parser, text, (int)length, NULL, encoding, OPTIONS | XML_PARSE_IGNORE_ENC);
    const xmlError *why = xmlCtxtGetLastError(parser);
    int status = STATUS_OK;
    *out = (struct ovf_machine){0};
    if (has_type) {
        status = error_set(err, STATUS_INVALID_ARGUMENT,
                           "The OVF descriptor must not have a DOCTYPE, whose entities can refer to other files");
    } else if (document == NULL) {
        const char *message = why != NULL && why->message != NULL ? why->message : "it is empty";
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The OVF descriptor is not valid XML: line %d: %s",
                           why != NULL ? why->line : 1,
                           ovf__printable(arena_strndup(arena, message, strcspn(message, "\n")), arena));
    } else {
        struct reading in = {.arena = arena, .envelope = xmlDocGetRootElement(document), .out = out};
        status = read_envelope(&in, err);
    }
    xmlFreeDoc(document);
    xmlFreeParserCtxt(parser);
    return status;
}
