/* A file of another hypervisor, as the helper's confined children read it: as an upload, as an OVF descriptor, and as
 * the raw disk that a conversion yields. */
#include "fuzz.h"
#include "server/helpers/archive/foreign/boot_entry.h"
#include "server/helpers/archive/foreign/foreign_file.h"
#include "server/helpers/archive/foreign/ovf.h"
#include "server/helpers/archive/foreign/partitions.h"
#include <sys/mman.h>
#include <unistd.h>

static void read_upload(struct file_range range)
{
    struct error err = ERROR_INIT;
    json_t *out = json_object();
    if (foreign_file__describe(&(struct foreign_file){.range = range}, out, &err) != STATUS_OK) {
        must_tell(err);
    }
    const json_t *drives = json_object_get(json_object_get(out, "machine"), "drives");
    range.length = lseek(range.fd, 0, SEEK_END);
    for (size_t i = 0; i < json_array_size(drives); i++) {
        json_int_t offset = 0, length = 0, bytes = 0;
        must(json_unpack(json_array_get(drives, i), "{s:{s:I, s:I, s:I}}", "disk", "offset", &offset, "length", &length,
                         "bytes", &bytes) == 0);
        must(bytes > 0 && file_range__holds(&range, (uint64_t)offset, (uint64_t)length));
    }
    json_decref(out);
}

static void read_descriptor(const uint8_t *data, size_t len)
{
    static struct ovf_machine machine;
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    if (ovf__read((const char *)data, len, &arena, &machine, &err) != STATUS_OK) {
        must_tell(err);
    } else {
        for (size_t i = 0; i < machine.drive_count; i++) {
            must(machine.drives[i].file != NULL ? machine.drives[i].file[0] != '/' : machine.drives[i].capacity > 0);
        }
    }
    arena_clear(&arena);
}

/* Moving the backup table changes no partition. */
static void read_raw(struct file_range range)
{
    struct partition_table before, after;
    struct buf store = {0};
    boot_entry__create(&range, &store);
    buf_free(&store);
    range.length += PARTITIONS_HEAD_BYTES;
    must(ftruncate(range.fd, range.length) == 0);
    partitions__read(&range, &before);
    must(partitions__move_backup(&range, ERROR_IGNORED) == STATUS_OK);
    partitions__read(&range, &after);
    must(before.gpt == after.gpt && before.end_sector == after.end_sector && before.esp.number == after.esp.number);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    const struct file_range range = {memfd_create("upload", MFD_CLOEXEC), 0, (int64_t)len};
    must(range.fd >= 0 && pwrite(range.fd, data, len, 0) == (ssize_t)len);
    read_upload(range);
    read_descriptor(data, len);
    read_raw(range);
    close(range.fd);
    return 0;
}
