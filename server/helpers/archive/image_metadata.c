/* `metadata`: reads an uploaded image's metadata, and checks that a container can be created from it. A child without
 * privileges reads the file. */
#include "archive_io.h"
#include "commands.h"
#include "server/helpers/common/confine.h"
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

struct image_file {
    bool is_rootfs; /* the second file of a split image: it only has to be an archive */
    bool whole;     /* it must have a root directory */
    int64_t bytes;
    int archive;
    json_t *out;
};

static int read_archive(void *ud, json_t *out, struct error *err)
{
    const struct image_file *file = ud;
    json_t *metadata = NULL;
    if (file->is_rootfs) {
        return helper__archive_check(file->archive, err);
    }
    int status = helper__archive_metadata(file->archive, file->bytes, file->whole, &metadata, err);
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

static int read_file(const char *path, struct image_file *file, struct error *err)
{
    struct stat st;
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0 || fstat(fd, &st) < 0) {
        return error_errno(err, errno, "Failed to open the image"); /* the exit closes the descriptors */
    }
    file->bytes = st.st_size;
    int status = helper__with_tar(fd, false, read_confined, file, err);
    close(fd);
    return status;
}

/* Input: "path" (a unified image or the metadata file), "rootfs" (or "") and "check" (also check the root file system).
 * Output: "metadata", in the API's form. */
int helper__metadata(const json_t *in, json_t *out, struct error *err)
{
    const char *rootfs = helper__text(in, "rootfs");
    const bool check = json_is_true(json_object_get(in, "check"));
    struct image_file first = {.whole = check && str_empty(rootfs), .out = out},
                      second = {.is_rootfs = true, .out = out};
    if (read_file(helper__text(in, "path"), &first, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check && !str_empty(rootfs) ? read_file(rootfs, &second, err) : STATUS_OK;
}
