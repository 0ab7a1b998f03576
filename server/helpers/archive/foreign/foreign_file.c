/* See foreign_file.h. */
#include "foreign_file.h"

#include "foreign_note.h"
#include "ova.h"
#include "proxmox_guest.h"
#include "server/model/machines/machine_identity.h"
#include "server/model/machines/ovf_environment.h"
#include "vzdump.h"
#include <stdlib.h>
#include <string.h>

static json_t *describe_drive(const struct disk_file *disk, const char *bus, bool cd)
{
    return json_pack("{s:{s:s, s:I, s:I, s:I}, s:s, s:b}", "disk", "format", disk->format, "offset",
                     (json_int_t)disk->range.offset, "length", (json_int_t)disk->range.length, "bytes",
                     (json_int_t)disk->bytes, "bus", bus, "cd", cd);
}

static void note_properties(const char *text, struct buf *keys, json_t *machine)
{
    if (keys->len > 0) {
        foreign_note__add(machine, FOREIGN_NOTE_OTHER, "%s: %s", text, keys->data + 1);
    }
    buf_free(keys);
}

static void describe_config(const struct ovf_machine *machine, json_t *out)
{
    struct buf passed = {0}, dropped = {0};
    json_t *config = json_object();
    for (size_t i = 0; i < machine->property_count; i++) {
        const struct ovf_property *property = &machine->properties[i];
        const bool passes = machine->reads_cd && property->value != NULL;
        buf_printf(passes ? &passed : &dropped, " %s", property->key);
        if (passes && *property->value != '\0') {
            char *key = xasprintf(OVF_PROPERTY_PREFIX "%s", property->key);
            json_object_set_new(config, key, json_string(property->value));
            free(key);
        }
    }
    if (passed.len > 0) {
        json_object_set_new(config, OVF_DECLARED_KEY, json_string(passed.data + 1));
        json_object_set_new(out, "ovf_environment", json_true());
    }
    buf_free(&passed);
    if (*machine->uuid != '\0') {
        json_object_set_new(config, MACHINE_SMBIOS_UUID_KEY, json_string(machine->uuid));
    }
    json_object_set_new(out, "config", config);
    note_properties(machine->reads_cd ? "These OVF properties do not reach the guest, because their names or values "
                                        "cannot be keys of the instance"
                                      : "These OVF properties do not reach the guest, because it does not read them "
                                        "from a CD",
                    &dropped, out);
}

static void note_omissions(const struct ovf_machine *machine, json_t *out)
{
    const bool gets_tpm = machine->windows && machine->firmware != OVF_BIOS;
    if (machine->secure_boot) {
        foreign_note__add(out, FOREIGN_NOTE_BOOT,
                          "The UEFI variables were left out, so Secure Boot has only the certificates of this member's "
                          "firmware, which may lack Microsoft's of 2023; if the firmware says Access Denied, set "
                          "security.secureboot=false");
    }
    if (machine->tpm) {
        foreign_note__add(out, FOREIGN_NOTE_BOOT,
                          FOREIGN_NOTE_TPM_PREFIX
                          "%s, because an OVA lacks its keys; if BitLocker or LUKS has unlocked a disk with "
                          "it, the guest asks for the recovery key%s",
                          gets_tpm ? "is new" : "was left out",
                          gets_tpm ? "" : ". If the guest needs a TPM, add a device of the type tpm");
    }
    for (size_t i = 0; i < machine->nic_count; i++) {
        if (machine->nics[i].isolated) {
            foreign_note__add(
                out, FOREIGN_NOTE_BOOT,
                "The NIC of the network \"%s\" had no way out of its host, so it is unplugged until you plug it in",
                machine->nics[i].network);
        }
    }
    if (*machine->smbios_settings != '\0') {
        foreign_note__add(out, FOREIGN_NOTE_OTHER,
                          "These SMBIOS settings of VirtualBox were not carried over:%s; if a license is bound to "
                          "them, set " MACHINE_SMBIOS_PREFIX "* or " MACHINE_SMBIOS_UUID_KEY,
                          machine->smbios_settings);
    }
    if (machine->unattached > 0) {
        foreign_note__add(out, FOREIGN_NOTE_OTHER, "Disks of the OVA that its machine does not use were left out: %zu",
                          machine->unattached);
    }
}

static void describe_machine(const struct ova *ova, json_t *out)
{
    const struct ovf_machine *machine = &ova->machine;
    json_t *drives = json_array(), *nics = json_array();
    for (size_t i = 0; i < machine->drive_count; i++) {
        json_t *drive = describe_drive(&ova->disks[i], machine->drives[i].bus, machine->drives[i].cd);
        json_object_set_new(drive, "former_controller", json_string(machine->drives[i].former_controller));
        json_array_append_new(drives, drive);
    }
    for (size_t i = 0; i < machine->nic_count; i++) {
        const struct ovf_nic *nic = &machine->nics[i];
        json_array_append_new(nics, json_pack("{s:s, s:s, s:b, s:b}", "address", nic->address, "network", nic->network,
                                              "virtio", nic->virtio, "unplugged", nic->unplugged || nic->isolated));
    }
    json_object_set_new(out, "machine",
                        json_pack("{s:s, s:I, s:I, s:b, s:b, s:b, s:o, s:o, s:[]}", "name", machine->name, "cpus",
                                  (json_int_t)machine->cpus, "memory_bytes", (json_int_t)machine->memory_bytes,
                                  "secure_boot", machine->secure_boot, "windows", machine->windows, "ova", true,
                                  "drives", drives, "nics", nics, "notes"));
    note_omissions(machine, json_object_get(out, "machine"));
    describe_config(machine, json_object_get(out, "machine"));
    if (machine->firmware != OVF_UNSTATED) {
        json_object_set_new(out, "firmware", json_string(machine->firmware == OVF_BIOS ? "bios" : "uefi"));
    }
}

static int describe_ova(const struct foreign_file *file, json_t *out, struct error *err)
{
    struct file_range range = file->range;
    if (file->only_disk) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The file is an OVA, not a single disk; \"covey import\" creates a machine from it");
    }
    if (file_range__decompress(&range, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct arena arena;
    arena_init(&arena);
    struct ova *ova = arena_alloc(&arena, sizeof *ova);
    const int status = ova__read(&range, &arena, ova, err);
    if (status == STATUS_OK) {
        describe_machine(ova, out);
    }
    arena_clear(&arena);
    return status;
}

/* Installers have a partition table too. A disk that once held one may keep its header, but is much larger. */
static bool is_iso(const struct file_range *range)
{
    enum { HEADER_AT = 32768, BLOCKS_AT = 80, BLOCK_BYTES = 2048, APPENDED_BYTES_MAX = 32 << 20 };
    uint8_t header[BLOCKS_AT + sizeof(uint32_t)];
    return file_range__read(range, HEADER_AT, header, sizeof header) &&
           memcmp(header, "\1CD001", strlen("\1CD001")) == 0 &&
           (uint64_t)range->length <=
               number__little(header + BLOCKS_AT, sizeof(uint32_t)) * BLOCK_BYTES + APPENDED_BYTES_MAX;
}

static int describe_disk(const struct foreign_file *file, json_t *out, struct error *err)
{
    struct disk_file disk = {.range = file->range};
    if (file_range__decompress(&disk.range, err) != STATUS_OK ||
        disk_formats__check(&disk, "The file", err) != STATUS_OK) {
        return (int)err->code;
    }
    /* These two formats come from KVM, whose guests have virtio drivers. */
    const bool lacks_virtio = !str_eq(disk.format, "raw") && !str_eq(disk.format, "qcow2");
    json_object_set_new(out, "machine",
                        json_pack("{s:[o], s:b, s:[]}", "drives",
                                  describe_drive(&disk, lacks_virtio ? "sata" : "", false), "lacks_virtio",
                                  lacks_virtio, "notes"));
    return STATUS_OK;
}

/* Reads the first sector of the content, and returns its signature. */
static const struct disk_signature *identify(const struct file_range *range, uint8_t sector[DISK_SECTOR_BYTES])
{
    struct range_reader reader;
    file_range__read_sector(range, sector);
    const struct disk_signature *signature = disk_signature_find(sector);
    if (signature == NULL || signature->kind != DISK_FILE_COMPRESSED) {
        return signature;
    }
    memset(sector, 0, DISK_SECTOR_BYTES);
    const bool read = range_reader__open(&reader, range, false, ERROR_IGNORED) == STATUS_OK &&
                      archive_read_data(reader.archive, sector, DISK_SECTOR_BYTES) > 0;
    range_reader__close(&reader);
    return read ? disk_signature_find(sector) : NULL;
}

/* The readers of images and backups report the damage of other compressions, but do not know this one. */
static int check_lzop(const struct file_range *range, struct error *err)
{
    struct range_reader reader;
    const int status = range_reader__open(&reader, range, false, err);
    range_reader__close(&reader);
    return status;
}

int foreign_file__describe(void *ud, json_t *out, struct error *err)
{
    const struct foreign_file *file = ud;
    uint8_t sector[DISK_SECTOR_BYTES];
    file_range__read_sector(&file->range, sector);
    if (memcmp(sector, LZOP_MAGIC, sizeof LZOP_MAGIC - 1) == 0 && check_lzop(&file->range, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct disk_signature *signature = identify(&file->range, sector);
    if (signature != NULL && !file->only_disk && str_eq(signature->format, VMA_FORMAT)) {
        return proxmox_machine__describe(&file->range, out, err);
    }
    if (signature != NULL && !file->only_disk && signature->kind == DISK_FILE_TAR && vzdump__detect(&file->range)) {
        return proxmox_container__describe(&file->range, out, err);
    }
    if (signature != NULL && signature->kind == DISK_FILE_REFUSED) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The file is %s; %s", signature->what, signature->advice);
    }
    if (signature != NULL && signature->kind == DISK_FILE_TAR && ova__detect(&file->range)) {
        return describe_ova(file, out, err);
    }
    if (signature == NULL && !file->is_disk && is_iso(&file->range)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The file is the image of a CD; import it with \"covey storage volume import --type=iso\"");
    }
    const bool is_disk = signature != NULL ? signature->kind == DISK_FILE_IMAGE : disk_has_boot_signature(sector);
    return is_disk || file->is_disk ? describe_disk(file, out, err) : STATUS_OK;
}
