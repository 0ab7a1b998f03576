/* The backup of a container of Proxmox VE: its configuration, and the entries that each of its volumes takes. */
#include "fuzz.h"
#include "server/helpers/archive/foreign/proxmox_guest.h"
#include "server/helpers/archive/foreign/vzdump.h"
#include <sys/mman.h>
#include <unistd.h>

static void check_name(const char *name)
{
    must(name != NULL && vzdump__is_within(name, "rootfs") && strstr(name, "/../") == NULL);
}

/* The entries stay below "rootfs", and fit into the size that the description has stated. */
static void read_volume(const struct file_range *file, const json_t *disk)
{
    struct vzdump_volume volume = vzdump__read_volume(disk);
    struct vzdump_reader reader;
    struct archive_entry *entry = NULL;
    struct error err = ERROR_INIT;
    must(volume.mount_point != NULL && vzdump__open(&reader, file, &err) == STATUS_OK);
    while (archive_read_next_header(reader.tar, &entry) != ARCHIVE_EOF) {
        bool taken = false;
        if (vzdump__adopt_entry(&volume, entry, &taken, &err) != STATUS_OK) {
            must_tell(err);
            break;
        }
        if (taken) {
            check_name(archive_entry_pathname(entry));
            check_name(archive_entry_hardlink(entry) != NULL ? archive_entry_hardlink(entry) : "rootfs");
        }
    }
    const int64_t size = json_integer_value(json_object_get(disk, "bytes"));
    must(size == 0 || volume.bytes <= size);
    vzdump__close(&reader);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    const struct file_range file = {memfd_create("upload", MFD_CLOEXEC), 0, (int64_t)len};
    struct error err = ERROR_INIT;
    json_t *out = json_object();
    must(file.fd >= 0 && pwrite(file.fd, data, len, 0) == (ssize_t)len);
    if (vzdump__detect(&file) && proxmox_container__describe(&file, out, &err) != STATUS_OK) {
        must_tell(err);
    }
    const json_t *drives = json_object_get(json_object_get(out, "machine"), "drives");
    for (size_t i = 0; i < json_array_size(drives); i++) {
        read_volume(&file, json_object_get(json_array_get(drives, i), "disk"));
    }
    json_decref(out);
    close(file.fd);
    return 0;
}
