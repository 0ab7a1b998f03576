/* Attaches loop files; see disks.h. With direct I/O, the host does not cache a pool's data a second time, and a flush
 * in the pool does not wait for the writeback of the whole file. */
#include "disks.h"

#include "proto/core/cleanup.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/loop.h>
#include <linux/magic.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/statfs.h>

enum { SMALL_SECTOR_BYTES = 512, LARGE_SECTOR_BYTES = 4096, ATTACH_TRIES = 16 };

/* Returns the first line that losetup prints, or NULL. */
static char *take_device_name(struct buf *out)
{
    char *device = out->len > 0 ? xasprintf("%.*s", (int)strcspn(out->data, "\n"), out->data) : NULL;
    buf_free(out);
    return device;
}

char *loop__device(const char *path)
{
    struct buf out = {0};
    RUN(&out, ERROR_IGNORED, "losetup", "--noheadings", "--output", "NAME", "--associated", path);
    return take_device_name(&out);
}

/* Returns the smallest sector size with which direct I/O works on the file, or 0. A file system with checksums is left
 * out: a pool may change a page while it is being written, and that block could then not be read. */
static unsigned find_direct_sector_bytes(const char *path)
{
    static const unsigned sizes[] = {SMALL_SECTOR_BYTES, LARGE_SECTOR_BYTES};
    alignas(LARGE_SECTOR_BYTES) char sector[LARGE_SECTOR_BYTES];
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECT | O_CLOEXEC);
    struct statfs fs;
    if (fd < 0 || fstatfs(fd, &fs) < 0 || (fs.f_type != EXT4_SUPER_MAGIC && fs.f_type != XFS_SUPER_MAGIC)) {
        return 0;
    }
    for (size_t i = 0; i < countof(sizes); i++) {
        if (pread(fd, sector, sizes[i], 0) >= 0) {
            return sizes[i];
        }
    }
    return 0;
}

/* This never changes the device's sector size, on which LVM and the file systems in it depend. The kernel refuses
 * direct I/O if the host's disk has larger sectors. */
static void prefer_direct_io(const char *path, const char *device)
{
    AUTO(close_descriptor) const int fd = device != NULL ? open(device, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0 || find_direct_sector_bytes(path) == 0 || ioctl(fd, LOOP_SET_DIRECT_IO, 1UL) < 0) {
        log_info("pool.loop", "path=%s text=\"direct I/O is not available\"", path);
    }
}

int loop__attach(const char *path, char **device, struct error *err)
{
    struct buf out = {0};
    *device = loop__device(path);
    if (*device == NULL) {
        if (RUN(&out, err, "losetup", "--find", "--show", path) != STATUS_OK) {
            return (int)err->code;
        }
        *device = take_device_name(&out);
    }
    if (*device == NULL) {
        return error_set(err, STATUS_INTERNAL, "losetup has not named the device of %s", path);
    }
    prefer_direct_io(path, *device);
    return STATUS_OK;
}

/* Returns the open device, which is detached when its last user has closed it, or -1. */
static int attach_with_large_sectors(const char *path)
{
    AUTO(close_descriptor) const int control = open("/dev/loop-control", O_RDWR | O_CLOEXEC);
    AUTO(close_descriptor) const int file = open(path, O_RDWR | O_CLOEXEC);
    struct loop_config config = {
        .fd = (uint32_t)file, .block_size = LARGE_SECTOR_BYTES, .info.lo_flags = LO_FLAGS_AUTOCLEAR};
    snprintf((char *)config.info.lo_file_name, LO_NAME_SIZE, "%s", path);
    for (int i = 0; control >= 0 && file >= 0 && i < ATTACH_TRIES; i++) { /* another program may take the device */
        AUTO(free_memory) char *name = xasprintf("/dev/loop%d", ioctl(control, LOOP_CTL_GET_FREE));
        const int device = open(name, O_RDWR | O_CLOEXEC);
        if (device >= 0 && ioctl(device, LOOP_CONFIGURE, &config) == 0) {
            return device;
        }
        close_descriptor(&device);
    }
    return -1;
}

/* mount(8) uses a device that is attached to the file, and otherwise attaches one with small sectors. */
int loop__mount(const struct pool *pool, const char *type, const char *options, struct error *err)
{
    AUTO(free_memory) char *path = loop__path(pool->host, pool->spec->name);
    AUTO(free_memory) char *all_options = xasprintf("loop,%s", options);
    if (access(path, F_OK) < 0) {
        return disks__missing(pool, "file", path, err);
    }
    const bool wants_large = find_direct_sector_bytes(path) == LARGE_SECTOR_BYTES;
    AUTO(free_memory) char *attached = wants_large ? loop__device(path) : NULL;
    AUTO(close_descriptor) const int held = wants_large && attached == NULL ? attach_with_large_sectors(path) : -1;
    if (RUN(NULL, err, "mount", "-t", type, "-o", all_options, path, pool->folder) != STATUS_OK) {
        return error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    }
    AUTO(free_memory) char *device = loop__device(path);
    prefer_direct_io(path, device);
    return STATUS_OK;
}
