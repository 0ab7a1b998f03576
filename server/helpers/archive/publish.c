/* `publish`: creates an image from an instance's root volume or snapshot. It is one compressed tar archive of
 * metadata.yaml, templates/ and rootfs/ or a machine's rootfs.img, read with the privileges of the container's root.
 * Equal files give equal images. */
#include "backup_format.h"
#include "commands.h"
#include "compression.h"
#include "image_disk.h"
#include "instance_metadata.h"
#include "pack_text.h"
#include "server/lib/templates/metadata.h"
#include "server/model/instances/oci_rules.h"
#include <errno.h>
#include <fcntl.h>
#include <locale.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { BLOCK_BYTES = 256 << 10 };

struct publish {
    const json_t *in;
    struct confined volume;
    int archive; /* the output */
    int disk;    /* of a machine, in the format qcow2; -1 for a container */
};

/* The requirements of a machine are added to its properties. Any other property replaces them all. */
static bool keeps_properties(const json_t *in)
{
    json_t *properties = json_object_get(in, "properties");
    for (void *one = json_object_iter(properties); one != NULL; one = json_object_iter_next(properties, one)) {
        if (!str_prefix(json_object_iter_key(one), "requirements.")) {
            return false;
        }
    }
    return json_object_get(in, "scratch") != NULL;
}

/* Returns the instance's metadata with the request's changes. */
static int build_metadata(const json_t *in, json_t **out, struct error *err)
{
    const json_t *properties = json_object_get(in, "properties");
    int64_t expires = helper__number(in, "expires_at", 0);
    int status = helper__read_description(out, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (*helper__text(*out, "architecture") == '\0') {
        json_object_set_new(*out, "architecture", json_string(helper__text(in, "architecture")));
    }
    if (helper__number(*out, "creation_date", 0) <= 0) {
        json_object_set_new(*out, "creation_date", json_integer(time_unix_ns() / 1000000000));
    }
    json_t *present = json_object_get(*out, "properties");
    if (json_is_object(present) && keeps_properties(in)) {
        json_object_update(present, (json_t *)(uintptr_t)properties);
    } else if (json_object_size(properties) > 0) {
        json_object_set(*out, "properties", (json_t *)(uintptr_t)properties);
    }
    if (expires > 0) {
        json_object_set_new(*out, "expiry_date", json_integer(expires));
    }
    return STATUS_OK;
}

static int write_description(const json_t *in, struct archive *out, struct error *err)
{
    json_t *metadata = NULL;
    struct buf yaml = {0};
    int status = build_metadata(in, &metadata, err);
    if (status == STATUS_OK) {
        status = metadata_write(metadata, &yaml, err);
    }
    if (status == STATUS_OK) {
        status =
            helper__pack_text(out, "metadata.yaml", &yaml, (time_t)helper__number(metadata, "creation_date", 0), err);
    }
    buf_free(&yaml);
    json_decref(metadata);
    return status;
}

static int write_runtime_config(struct archive *out, time_t mtime, struct error *err)
{
    struct buf text = {0};
    const bool written = file_read(OCI_CONFIG_FILE, OCI_CONFIG_BYTES_MAX, &text, err) == STATUS_OK &&
                         helper__pack_text(out, OCI_CONFIG_FILE, &text, mtime, err) == STATUS_OK;
    buf_free(&text);
    return written ? STATUS_OK : (int)err->code;
}

static int write_image(void *ud, struct confined_result *result, struct error *err)
{
    const struct publish *in = ud;
    struct stat st;
    int status = helper__enter_root(&in->volume, err);
    if (status != STATUS_OK) {
        return status;
    }
    struct archive *out = archive_write_new();
    if (!out) {
        core_oom();
    }
    setlocale(LC_CTYPE, "C.UTF-8"); /* store names as UTF-8, which is portable */
    if (archive_write_set_format_pax_restricted(out) != ARCHIVE_OK ||
        archive_write_set_options(out, "xattrheader=SCHILY") != ARCHIVE_OK ||
        archive_write_set_bytes_per_block(out, BLOCK_BYTES) != ARCHIVE_OK ||
        archive_write_set_bytes_in_last_block(out, 1) != ARCHIVE_OK ||
        archive_write_open_fd(out, in->archive) != ARCHIVE_OK) {
        status = error_set(err, STATUS_INTERNAL, "Failed to start the image: %s", archive_error_string(out));
    }
    if (status == STATUS_OK) {
        status = write_description(in->in, out, err);
    }
    if (status == STATUS_OK && lstat(OCI_CONFIG_FILE, &st) == 0 && S_ISREG(st.st_mode)) {
        status = write_runtime_config(out, st.st_mtime, err);
    }
    if (status == STATUS_OK && lstat("templates", &st) == 0 && S_ISDIR(st.st_mode)) {
        status = helper__pack_folder(out, "templates", result, err);
    }
    if (status == STATUS_OK) {
        status = in->disk >= 0 ? image_disk__pack(out, in->disk, err) : helper__pack_folder(out, "rootfs", result, err);
    }
    if (archive_write_close(out) != ARCHIVE_OK && status == STATUS_OK) {
        status = error_set(err, STATUS_UNAVAILABLE, "Failed to write the image: %s", archive_error_string(out));
    }
    archive_write_free(out);
    return status;
}

static int publish_volume(struct publish *publish, struct error *err)
{
    struct confined_result result = {0};
    const char *scratch = helper__text(publish->in, "scratch");
    if (*scratch != '\0' && image_disk__convert(publish->volume.folder, scratch, &publish->disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    publish->volume.attributes = true;
    return helper__confined(&publish->volume, write_image, publish, &result, err);
}

/* Input: "volume", "size" (of its UID/GID map), "stream" (a pipe to write to), "compression" (compressor.c),
 * "architecture" (used if the metadata has none), "properties", "expires_at" and, for a machine, "scratch"
 * (image_disk.h). */
int helper__publish(const json_t *in, json_t *out, struct error *err)
{
    struct compressor compressor = {0};
    const int image = open(helper__text(in, "stream"), O_WRONLY | O_CLOEXEC);
    if (image < 0) {
        return error_errno(err, errno, "Failed to open the image");
    }
    int status = helper__compressor_begin(json_object_get(in, "compression"), image, "image", &compressor, err);
    close(image);
    if (status != STATUS_OK) {
        return status;
    }
    struct publish publish = {.in = in, .archive = compressor.stream, .disk = -1};
    status = helper__open_volume(helper__text(in, "volume"), helper__number(in, "size", 0), &publish.volume, err);
    if (status == STATUS_OK) {
        status = publish_volume(&publish, err);
        helper__close_volume(&publish.volume);
    }
    return helper__compressor_end(&compressor, status, err);
}
