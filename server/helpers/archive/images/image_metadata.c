/* `metadata`: reads an uploaded image's metadata, and checks that an instance can be created from it. A child without
 * privileges reads the file. */
#include "qcow2.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

struct image_file {
    bool is_rootfs; /* the second file of a split image: an archive, or the disk of a machine */
    bool whole;     /* it must have a root directory or a disk */
    bool check;     /* a second file that is no disk must be an archive */
    int64_t bytes;
    int archive;
    json_t *out;
};

static int read_archive(void *ud, json_t *out, struct error *err)
{
    const struct image_file *file = ud;
    json_t *metadata = NULL;
    int64_t disk_bytes = 0;
    if (file->is_rootfs) {
        return helper__archive_check(file->archive, err);
    }
    int status = helper__archive_metadata(file->archive, file->bytes, file->whole, &metadata, &disk_bytes, err);
    json_object_set_new(out, "disk_bytes", json_integer(disk_bytes));
    json_object_set(out, "metadata", metadata);
    json_decref(metadata);
    return status;
}

static int read_confined(void *ud, int archive, struct error *err)
{
    const struct confined nothing = {.uid = -1, .gid = -1, .folder = -1};
    struct image_file *file = ud;
    file->archive = archive;
    return helper__query_confined(&nothing, read_archive, file, file->out, err);
}

static int read_opened(int fd, struct image_file *file, struct error *err)
{
    uint8_t header[QCOW2_HEADER_BYTES];
    const ssize_t length = file->is_rootfs ? pread(fd, header, sizeof header, 0) : 0;
    if (length <= 0 || !qcow2__has_magic(header, (size_t)length)) {
        return file->is_rootfs && !file->check ? STATUS_OK : helper__with_tar(fd, false, read_confined, file, err);
    }
    int64_t disk_bytes = 0;
    const int status = qcow2__read_header(header, (size_t)length, &disk_bytes, err);
    json_object_set_new(file->out, "disk_bytes", json_integer(disk_bytes));
    return status;
}

static int read_file(const char *path, struct image_file *file, struct error *err)
{
    struct stat st;
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0 || fstat(fd, &st) < 0) {
        return error_errno(err, errno, "Failed to open the image"); /* the exit closes the descriptors */
    }
    file->bytes = st.st_size;
    const int status = read_opened(fd, file, err);
    close(fd);
    return status;
}

/* Input: "path" (a unified image or the metadata file), "rootfs" (or "") and "check" (also check the root file system).
 * Output: "metadata", in the API's form, and "disk_bytes", the size of a machine's disk or 0. */
int helper__metadata(const json_t *in, json_t *out, struct error *err)
{
    const char *path = helper__text(in, "path"), *rootfs = helper__text(in, "rootfs");
    const bool check = json_is_true(json_object_get(in, "check")), unified = str_empty(rootfs);
    /* Earlier versions may have stored an image that has no root. */
    if (unified && !check &&
        read_file(path, &(struct image_file){.whole = true, .out = out}, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    if (read_file(path, &(struct image_file){.whole = unified && check, .out = out}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return unified ? STATUS_OK
                   : read_file(rootfs, &(struct image_file){.is_rootfs = true, .check = check, .out = out}, err);
}
