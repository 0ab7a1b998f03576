/* See image_disk.h. */
#include "image_disk.h"

#include "qcow2.h"
#include "qemu_img.h"
#include "server/model/machines/machine_files.h"
#include "server/model/storage/volume_limit.h"
#include <archive_entry.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <unistd.h>

enum { BLOCK_BYTES = 256 << 10, SPACE_CHECK_BYTES = 32 << 20 };

int image_disk__create_scratch(const char *scratch, int *fd, struct error *err)
{
    *fd = open(scratch, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (*fd < 0 || fchmod(*fd, 0644) < 0) { /* for the sandbox; only root can enter the directory */
        return error_errno(err, errno, "Failed to create a temporary file for the image's disk");
    }
    return STATUS_OK;
}

static int write_at(int file, const char *data, size_t length, int64_t offset, struct error *err)
{
    for (size_t done = 0; done < length;) {
        const ssize_t n = pwrite(file, data + done, length - done, offset + (int64_t)done);
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to write the image's disk");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

int image_disk__extract(struct archive *archive, int64_t bytes, int file, struct error *err)
{
    const void *block = NULL;
    size_t length = 0, unchecked = 0;
    la_int64_t offset = 0;
    int code = 0;
    if (ftruncate(file, 0) < 0 || ftruncate(file, bytes) < 0) {
        return error_errno(err, errno, "Failed to write the image's disk");
    }
    while ((code = archive_read_data_block(archive, &block, &length, &offset)) != ARCHIVE_EOF) {
        if (code < ARCHIVE_WARN) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The archive is damaged at \"" IMAGE_DISK "\": %s",
                             archive_error_string(archive));
        }
        unchecked = unchecked < SPACE_CHECK_BYTES ? unchecked + length : 0;
        if (write_at(file, block, length, offset, err) != STATUS_OK ||
            (unchecked == 0 && qemu_img__check_space(file, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int image_disk__unpack(int qcow2, const struct confined *rootfs, int64_t bytes_max, struct error *err)
{
    int64_t bytes = 0;
    if (qcow2__inspect(qcow2, &bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume_limit_check("The size of the image's disk", bytes, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (bytes_max > 0 && bytes > bytes_max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, MACHINE_IMAGE_TOO_LARGE, (long long)bytes, (long long)bytes_max);
    }
    const int raw = openat(rootfs->folder, MACHINE_DISK_NAME, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (raw < 0) {
        return error_errno(err, errno, "Failed to create the disk");
    }
    const struct disk_file disk = {"qcow2", {qcow2, 0, lseek(qcow2, 0, SEEK_END)}, bytes};
    int status = qemu_img__to_raw(&disk, bytes, raw, err);
    if (status == STATUS_OK && fchown(raw, (uid_t)rootfs->uid, (gid_t)rootfs->gid) < 0) {
        status = error_errno(err, errno, "Failed to set the owner of the disk");
    }
    close(raw);
    return status;
}

int image_disk__open_raw(int volume, int *fd, struct error *err)
{
    struct stat st;
    *fd = helper__open_within(volume, "rootfs/" MACHINE_DISK_NAME, O_RDONLY | O_NONBLOCK, 0,
                              RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    if (*fd < 0) {
        return error_errno(err, errno, "Failed to open the disk of the volume");
    }
    if (fstat(*fd, &st) < 0 || !S_ISREG(st.st_mode)) {
        close(*fd);
        return error_set(err, STATUS_FAILED_PRECONDITION, "The volume's disk is not a regular file");
    }
    return STATUS_OK;
}

int image_disk__convert(int volume, const char *scratch, int *qcow2, struct error *err)
{
    int raw = -1;
    if (image_disk__open_raw(volume, &raw, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = image_disk__create_scratch(scratch, qcow2, err);
    if (status == STATUS_OK) {
        status = qemu_img__from_volume(raw, *qcow2, err);
    }
    close(raw);
    return status;
}

int image_disk__pack(struct archive *archive, int qcow2, struct error *err)
{
    static char block[BLOCK_BYTES];
    const off_t bytes = lseek(qcow2, 0, SEEK_END);
    struct archive_entry *entry = archive_entry_new();
    archive_entry_set_pathname(entry, IMAGE_DISK);
    archive_entry_set_filetype(entry, AE_IFREG);
    archive_entry_set_perm(entry, 0644);
    archive_entry_set_size(entry, bytes);
    bool written = archive_write_header(archive, entry) == ARCHIVE_OK;
    archive_entry_free(entry);
    for (off_t done = 0; written && done < bytes;) {
        const ssize_t n = pread(qcow2, block, sizeof block, done);
        if (n <= 0) {
            return error_errno(err, n < 0 ? errno : EIO, "Failed to read the converted disk");
        }
        written = archive_write_data(archive, block, (size_t)n) == n;
        done += n;
    }
    return written ? STATUS_OK
                   : error_set(err, STATUS_UNAVAILABLE, "Failed to write the image: %s", archive_error_string(archive));
}
