/* Uploads whose disk is not that of an image yet: it lacks metadata, is compressed, or has another format. They are
 * stored as ordinary split images, which other members and other servers accept. */
#include "bare_disk.h"

#include "images.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

/* The caller releases *answer. */
static int inspect(struct host *host, const char *path, json_t **answer, struct error *err)
{
    return host__helper(host, "disk-inspect", json_pack("{s:s}", "file", path), HELPER_TRANSFER_MS_MAX, answer, err);
}

int bare_disk__check(struct host *host, const char *path, struct error *err)
{
    return inspect(host, path, NULL, err);
}

static int copy_file(struct host_image_upload *upload, enum host_image_file file, const char *path, struct error *err)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open the image");
    }
    char *chunk = xmalloc(IMAGE_CHUNK_BYTES);
    int status = STATUS_OK;
    for (ssize_t n; status == STATUS_OK && (n = read(fd, chunk, IMAGE_CHUNK_BYTES)) != 0;) {
        status = n > 0 ? host_image_write(upload, file, chunk, (size_t)n, err)
                       : error_errno(err, errno, "Failed to read the image");
    }
    free(chunk);
    close(fd);
    return status;
}

static int begin_image(struct host *host, const char *metadata, const char *disk, struct host_image_upload **out,
                       struct error *err)
{
    if (host_image_begin(host, true, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (copy_file(*out, HOST_IMAGE_METADATA, metadata, err) != STATUS_OK ||
        copy_file(*out, HOST_IMAGE_ROOTFS, disk, err) != STATUS_OK) {
        host_image_abort(*out);
        *out = NULL;
        return (int)err->code;
    }
    return STATUS_OK;
}

static int convert(struct host *host, const char *metadata, const char *path, json_t *disk,
                   struct host_image_upload **out, struct error *err)
{
    char *generated = images__scratch_path(host), *qcow2 = images__scratch_path(host);
    json_t *answer = NULL, *request = json_pack("{s:s, s:O, s:s, s:s}", "file", path, "disk", disk, "qcow2", qcow2,
                                                "metadata", metadata == NULL ? generated : "");
    int status = host__helper(host, "disk-image", request, HELPER_TRANSFER_MS_MAX, &answer, err);
    if (status == STATUS_OK) {
        status = begin_image(host, metadata != NULL ? metadata : generated,
                             json_is_true(json_object_get(answer, "converted")) ? qcow2 : path, out, err);
    }
    json_decref(answer);
    unlink(generated);
    unlink(qcow2);
    free(generated);
    free(qcow2);
    return status;
}

int bare_disk__begin_image(struct host *host, const char *metadata, const char *path, struct host_image_upload **out,
                           struct error *err)
{
    json_t *answer = NULL;
    *out = NULL;
    int status = inspect(host, path, &answer, err);
    const json_t *drives = json_object_get(json_object_get(answer, "machine"), "drives");
    if (drives != NULL) {
        status = convert(host, metadata, path, json_object_get(json_array_get(drives, 0), "disk"), out, err);
    }
    json_decref(answer);
    return status;
}
