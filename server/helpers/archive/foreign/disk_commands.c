/* See disk_commands.h. This process reads none of the untrusted bytes: confined children and a confined qemu-img do.
 * Its exit closes the descriptors, and the daemon removes the temporary files. */
#include "disk_commands.h"

#include "firmware_files.h"
#include "foreign_file.h"
#include "foreign_note.h"
#include "partitions.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/images/image_disk.h"
#include "server/helpers/archive/images/qemu_img.h"
#include "server/model/machines/machine_files.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const struct confined reader = {.uid = -1, .gid = -1, .folder = -1};

static bool flag(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

static int open_file(const char *path, int flags, struct file_range *out, struct error *err)
{
    *out = (struct file_range){.fd = open(path, flags | O_CLOEXEC | O_NOFOLLOW)};
    out->length = out->fd >= 0 ? lseek(out->fd, 0, SEEK_END) : -1;
    return out->length >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open the uploaded file");
}

/* `disk` is a covey.internal.v1.UploadedDisk. */
static struct disk_file disk_of(const json_t *disk, int fd)
{
    return (struct disk_file){helper__text(disk, "format"),
                              {fd, helper__number(disk, "offset", 0), helper__number(disk, "length", 0)},
                              helper__number(disk, "bytes", 0)};
}

/* ---- disk-inspect ---- */

static int describe_partitions(void *ud, json_t *out, struct error *err)
{
    struct partition_table table;
    partitions__read(ud, &table);
    json_object_set_new(out, "bios", json_boolean(table.bios));
    json_object_set_new(out, "uefi", json_boolean(table.esp.number != 0));
    json_object_set_new(out, "gpt", json_boolean(table.gpt));
    json_object_set_new(out, "windows", json_boolean(table.windows));
    return STATUS_OK;
}

/* Sets the keys of describe_partitions() in `facts`. */
static int read_boot_facts(const struct disk_file *disk, int scratch, json_t *facts, struct error *err)
{
    struct file_range head = {scratch, 0, disk->bytes < PARTITIONS_HEAD_BYTES ? disk->bytes : PARTITIONS_HEAD_BYTES};
    if (ftruncate(scratch, 0) < 0) {
        return error_errno(err, errno, "Failed to empty a temporary file");
    }
    if (qemu_img__to_raw(disk, head.length, scratch, err) != STATUS_OK) {
        return (int)err->code;
    }
    return helper__query_confined(&reader, describe_partitions, &head, facts, err);
}

static bool can_boot(const json_t *facts)
{
    return flag(facts, "bios") || flag(facts, "uefi");
}

/* Moves the root disk to the front: the first one that can boot, or else the first one. */
static int choose_root(json_t *drives, int fd, int scratch, json_t *facts, struct error *err)
{
    size_t root = SIZE_MAX;
    for (size_t i = 0; i < json_array_size(drives) && !can_boot(facts); i++) {
        const struct disk_file disk = disk_of(json_object_get(json_array_get(drives, i), "disk"), fd);
        if (flag(json_array_get(drives, i), "cd")) {
            continue;
        }
        if (disk.range.length > 0 && read_boot_facts(&disk, scratch, facts, err) != STATUS_OK) {
            return (int)err->code;
        }
        root = root == SIZE_MAX || can_boot(facts) ? i : root;
    }
    if (root == SIZE_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's machine has no hard disk");
    }
    json_array_insert(drives, 0, json_array_get(drives, root));
    json_array_remove(drives, root + 1);
    return STATUS_OK;
}

/* A disk with both kinds of loader gets a BIOS, because some installers leave an empty EFI partition. */
static void choose_firmware(json_t *machine, const char *stated, const json_t *facts)
{
    const bool detected_bios = can_boot(facts) ? flag(facts, "bios") : !flag(facts, "gpt");
    json_object_set_new(machine, "bios", json_boolean(*stated != '\0' ? str_eq(stated, "bios") : detected_bios));
    if (!can_boot(facts) && *stated == '\0') {
        foreign_note__add(machine, FOREIGN_NOTE_BOOT, "No boot loader was recognized, so the firmware is a guess");
    }
    if (can_boot(facts) && flag(facts, "windows") && !flag(machine, "ova")) { /* it has virtio only if it was added */
        json_object_set_new(machine, "windows", json_true());
        json_object_set_new(machine, "lacks_virtio", json_true());
        json_object_set_new(json_array_get(json_object_get(machine, "drives"), 0), "bus", json_string("sata"));
        foreign_note__add(
            machine, FOREIGN_NOTE_BOOT,
            "A disk comes without its TPM; if BitLocker has unlocked it with one, Windows asks for the recovery key");
    }
}

/* Input: "file", "is_disk" (see struct foreign_file), and "scratch", the path of a temporary file. Without that, the
 * file must be a single disk, and its firmware is not detected. Output: "machine" (covey.internal.v1.ForeignMachine),
 * unless the file is neither a disk, nor an OVA, nor a backup of Proxmox VE. */
int helper__disk_inspect(const json_t *in, json_t *out, struct error *err)
{
    const char *scratch_path = helper__text(in, "scratch");
    struct foreign_file file = {.is_disk = flag(in, "is_disk"), .only_disk = *scratch_path == '\0'};
    int scratch = -1;
    tpm_import__load_library();
    if (open_file(helper__text(in, "file"), O_RDWR, &file.range, err) != STATUS_OK ||
        helper__query_confined(&reader, foreign_file__describe, &file, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *machine = json_object_get(out, "machine");
    if (machine == NULL || *scratch_path == '\0' || flag(machine, "proxmox")) { /* that states its root and firmware */
        return STATUS_OK;
    }
    if (image_disk__create_scratch(scratch_path, &scratch, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *facts = json_object();
    const int status = choose_root(json_object_get(machine, "drives"), file.range.fd, scratch, facts, err);
    choose_firmware(machine, helper__text(out, "firmware"), facts);
    json_decref(facts);
    return status;
}

/* ---- disk-convert and disk-move-gpt ---- */

struct volume_disk {
    int directory; /* `rootfs` */
    struct file_range range;
};

static int open_volume(const char *volume, struct volume_disk *out, struct error *err)
{
    char *path = xasprintf("%s/rootfs", volume);
    out->directory = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    free(path);
    out->range = (struct file_range){.fd = helper__open_within(out->directory, MACHINE_DISK_NAME, O_RDWR | O_NONBLOCK,
                                                               0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS)};
    out->range.length = out->range.fd >= 0 ? lseek(out->range.fd, 0, SEEK_END) : -1;
    return out->range.length >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open the disk of the volume");
}

struct conversion {
    struct disk_file disk; /* the first one */
    struct volume_disk volumes[VMA_DEVICES];
    struct vma_target targets[VMA_DEVICES];
    size_t count;
    bool has_root; /* the first volume is that of a machine */
};

static int add_target(struct conversion *conversion, const json_t *target, struct error *err)
{
    const json_t *disk = json_object_get(target, "disk");
    struct volume_disk *volume = &conversion->volumes[conversion->count];
    if (open_volume(helper__text(target, "volume"), volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume->range.length = helper__number(disk, "bytes", 0);
    if (ftruncate(volume->range.fd, volume->range.length) < 0) {
        return error_errno(err, errno, "This storage pool cannot hold a disk of %lld bytes",
                           (long long)volume->range.length);
    }
    conversion->targets[conversion->count++] = (struct vma_target){helper__text(disk, "part"), volume->range};
    return STATUS_OK;
}

static int extract_disks(void *ud, json_t *out, struct error *err)
{
    const struct conversion *conversion = ud;
    return vma__extract(&conversion->disk.range, conversion->targets, conversion->count, err);
}

static int extract_machine(void *ud, json_t *out, struct error *err)
{
    const struct conversion *conversion = ud;
    struct vma_firmware firmware;
    const int status =
        vma_firmware__read(&conversion->disk.range, conversion->targets, conversion->count, &firmware, err);
    if (status == STATUS_OK) {
        firmware_files__describe(&firmware, &conversion->volumes[0].range, out);
    }
    vma_firmware__free(&firmware);
    return status;
}

static int describe_firmware(void *ud, json_t *out, struct error *err)
{
    const struct conversion *conversion = ud;
    firmware_files__describe(&(struct vma_firmware){0}, &conversion->volumes[0].range, out);
    return STATUS_OK;
}

/* For a root volume, `firmware` receives the answer for firmware_files__write(). */
static int convert_disks(struct conversion *conversion, json_t *firmware, struct error *err)
{
    if (str_eq(conversion->disk.format, VMA_FORMAT)) {
        tpm_import__load_library();
        return helper__query_confined(&reader, conversion->has_root ? extract_machine : extract_disks, conversion,
                                      firmware, err);
    }
    if (qemu_img__to_raw(&conversion->disk, conversion->disk.bytes, conversion->volumes[0].range.fd, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return conversion->has_root ? helper__query_confined(&reader, describe_firmware, conversion, firmware, err)
                                : STATUS_OK;
}

/* Input: "file", "targets" and "root" (the first target is that of a machine). Each target has a "disk"
 * (covey.internal.v1.UploadedDisk) and a "volume" (an unfinished one with an empty disk). Only the disks of a VMA file
 * can be several. */
int helper__disk_convert(const json_t *in, json_t *out, struct error *err)
{
    const json_t *targets = json_object_get(in, "targets");
    struct file_range file;
    if (open_file(helper__text(in, "file"), O_RDONLY, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct conversion conversion = {.disk = disk_of(json_object_get(json_array_get(targets, 0), "disk"), file.fd),
                                    .has_root = flag(in, "root")};
    const bool is_vma = str_eq(conversion.disk.format, VMA_FORMAT);
    if (json_array_size(targets) == 0 || json_array_size(targets) > (is_vma ? VMA_DEVICES : 1)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The file cannot have %zu disks", json_array_size(targets));
    }
    for (size_t i = 0; i < json_array_size(targets); i++) {
        if (add_target(&conversion, json_array_get(targets, i), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    json_t *firmware = json_object();
    int status = convert_disks(&conversion, firmware, err);
    if (status == STATUS_OK && conversion.has_root) {
        status = firmware_files__write(firmware, conversion.volumes[0].directory, err);
    }
    json_decref(firmware);
    if (status != STATUS_OK) {
        return status;
    }
    for (size_t i = 0; i < conversion.count; i++) {
        if (fsync(conversion.volumes[i].range.fd) < 0 || fsync(conversion.volumes[i].directory) < 0) {
            return error_errno(err, errno, "Failed to write the disk");
        }
    }
    return STATUS_OK;
}

static int move_backup(void *ud, json_t *out, struct error *err)
{
    return partitions__move_backup(ud, err);
}

/* Input: "target", a volume whose disk has grown and is not in use. */
int helper__disk_move_gpt(const json_t *in, json_t *out, struct error *err)
{
    struct volume_disk target;
    if (open_volume(helper__text(in, "target"), &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    return helper__query_confined(&reader, move_backup, &target.range, out, err);
}

/* ---- disk-image ---- */

/* Nothing says who has signed the loader. The guest has no loader for an agent, so cloud-init needs a CD. */
static int write_metadata(const char *path, bool needs_bios, struct error *err)
{
    char *text = xasprintf("architecture: x86_64\ncreation_date: %lld\nproperties:\n  description: Imported disk\n"
                           "  requirements.cdrom_cloud_init: \"true\"\n  requirements.secureboot: \"false\"\n%s",
                           (long long)time(NULL), needs_bios ? "  requirements.csm: \"true\"\n" : "");
    struct archive *archive = archive_write_new();
    struct archive_entry *entry = archive_entry_new();
    archive_entry_set_pathname(entry, "metadata.yaml");
    archive_entry_set_mode(entry, AE_IFREG | 0644);
    archive_entry_set_size(entry, (la_int64_t)strlen(text));
    const bool written = archive_write_set_format_ustar(archive) == ARCHIVE_OK &&
                         archive_write_open_filename(archive, path) == ARCHIVE_OK &&
                         archive_write_header(archive, entry) == ARCHIVE_OK &&
                         archive_write_data(archive, text, strlen(text)) == (la_ssize_t)strlen(text) &&
                         archive_write_close(archive) == ARCHIVE_OK;
    archive_entry_free(entry);
    archive_write_free(archive);
    free(text);
    return written ? STATUS_OK : error_set(err, STATUS_INTERNAL, "Failed to write the image's metadata");
}

static int describe_image(const struct disk_file *disk, int scratch, const char *path, struct error *err)
{
    json_t *facts = json_object();
    int status = read_boot_facts(disk, scratch, facts, err);
    if (status == STATUS_OK) {
        status = write_metadata(path, flag(facts, "bios") && !flag(facts, "uefi"), err);
    }
    json_decref(facts);
    return status;
}

/* Turns a disk into the files of a split image. Input: "file", "disk" (from disk-inspect), and the paths of two new
 * files: "qcow2" and, unless the image has its own, "metadata". Output: "converted", which is false if the disk is
 * "file" as it is. */
int helper__disk_image(const json_t *in, json_t *out, struct error *err)
{
    const char *metadata = helper__text(in, "metadata");
    struct file_range file;
    int qcow2 = -1;
    if (open_file(helper__text(in, "file"), O_RDONLY, &file, err) != STATUS_OK ||
        image_disk__create_scratch(helper__text(in, "qcow2"), &qcow2, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct disk_file disk = disk_of(json_object_get(in, "disk"), file.fd);
    const bool converts = !str_eq(disk.format, "qcow2") || disk.range.length != file.length;
    json_object_set_new(out, "converted", json_boolean(converts));
    if (*metadata != '\0' && describe_image(&disk, qcow2, metadata, err) != STATUS_OK) {
        return (int)err->code;
    }
    return converts ? qemu_img__to_qcow2(&disk, qcow2, err) : STATUS_OK;
}
