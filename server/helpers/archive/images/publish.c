/* `publish`: creates an image from an instance's root volume or snapshot. It is one compressed tar archive of
 * metadata.yaml, templates/ and rootfs/ or a machine's rootfs.img, read with the privileges of the container's root.
 * Equal files and an equal request give equal images. */
#include "image_disk.h"
#include "instance_metadata.h"
#include "pack_text.h"
#include "server/helpers/archive/backups/backup_format.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/compression.h"
#include "server/lib/templates/metadata.h"
#include "server/model/instances/oci_process.h"
#include "server/model/instances/oci_rules.h"
#include <errno.h>
#include <fcntl.h>
#include <locale.h>
#include <stdlib.h>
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

/* ---- the process of an application ---- */

static struct oci_overrides read_overrides(const json_t *in)
{
    const json_t *keys = json_object_get(in, "application");
    return (struct oci_overrides){
        json_string_value(json_object_get(keys, "oci.entrypoint")), json_string_value(json_object_get(keys, "oci.cmd")),
        json_string_value(json_object_get(keys, "oci.cwd")), json_string_value(json_object_get(keys, "oci.uid")),
        json_string_value(json_object_get(keys, "oci.gid"))};
}

/* Takes `text`. */
static void set_property(json_t *properties, const char *key, char *text)
{
    if (str_empty(text)) {
        json_object_del(properties, key);
    } else {
        json_object_set_new(properties, key, json_string(text));
    }
    free(text);
}

/* The properties of a pulled image show its process. */
static void describe_process(const json_t *process, const struct oci_overrides *overrides, json_t *properties)
{
    const json_t *args = json_object_get(process, "args");
    const size_t count = json_array_size(args), last = (size_t)helper__number(process, "cmd_count", 0);
    set_property(properties, "oci.entrypoint", command_join(args, 0));
    set_property(properties, "oci.cmd", command_join(args, last <= count ? count - last : count));
    set_property(properties, "oci.cwd", xstrdup(helper__text(process, "cwd")));
    if (overrides->uid != NULL) {
        json_object_set_new(properties, "oci.uid", json_string(overrides->uid));
        json_object_del(properties, "oci.gid"); /* it was that of the former user */
    }
    if (overrides->gid != NULL) {
        json_object_set_new(properties, "oci.gid", json_string(overrides->gid));
    }
}

/* Applies the instance's keys to the text of OCI_CONFIG_FILE, and to the image's properties. */
static int change_process(const json_t *in, struct buf *text, json_t *properties, struct error *err)
{
    const struct oci_overrides overrides = read_overrides(in);
    json_t *config = text->len > 0 ? json_loadb(text->data, text->len, 0, NULL) : NULL;
    json_t *process = json_object_size(json_object_get(in, "application")) > 0 ? oci_process_read(config) : NULL;
    int status = process != NULL ? oci_process_override(process, &overrides, err) : STATUS_OK;
    if (process != NULL && status == STATUS_OK) {
        describe_process(process, &overrides, properties);
        oci_process_store(process, config);
        char *changed = json_dumps(config, JSON_COMPACT);
        buf_free(text);
        buf_puts(text, changed);
        free(changed);
    }
    if (status == STATUS_OK && text->len > OCI_CONFIG_BYTES_MAX) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The application's command and environment exceed %d bytes",
                           OCI_CONFIG_BYTES_MAX);
    }
    json_decref(process);
    json_decref(config);
    return status;
}

/* ---- the image ---- */

/* The instance's metadata is that of its base image, so its dates and its digest say nothing about the new one. */
static void renew_metadata(const json_t *in, json_t *metadata)
{
    const json_t *properties = json_object_get(in, "properties");
    const int64_t created = helper__number(in, "created_at", 0);
    if (*helper__text(in, "architecture") != '\0') {
        json_object_set_new(metadata, "architecture", json_string(helper__text(in, "architecture")));
    }
    json_object_set_new(metadata, "creation_date", json_integer(created > 0 ? created : time_unix_ns() / 1000000000));
    json_object_set_new(metadata, "expiry_date", json_integer(helper__number(in, "expires_at", 0)));
    json_t *present = json_object_get(metadata, "properties");
    json_object_del(present, "oci.digest");
    if (json_is_object(present) && keeps_properties(in)) {
        json_object_update(present, (json_t *)(uintptr_t)properties);
    } else if (json_object_size(properties) > 0) {
        json_object_set(metadata, "properties", (json_t *)(uintptr_t)properties);
    }
}

struct descriptions {
    json_t *metadata;
    struct buf yaml, runtime;
};

static int pack_descriptions(const json_t *in, struct descriptions *files, struct archive *out, struct error *err)
{
    struct stat st;
    const bool has_runtime = lstat(OCI_CONFIG_FILE, &st) == 0 && S_ISREG(st.st_mode);
    if (helper__read_description(&files->metadata, err) != STATUS_OK ||
        (has_runtime && file_read(OCI_CONFIG_FILE, OCI_CONFIG_BYTES_MAX, &files->runtime, err) != STATUS_OK) ||
        change_process(in, &files->runtime, json_object_get(files->metadata, "properties"), err) != STATUS_OK) {
        return (int)err->code;
    }
    renew_metadata(in, files->metadata);
    const time_t created = (time_t)helper__number(files->metadata, "creation_date", 0);
    if (metadata_write(files->metadata, &files->yaml, err) != STATUS_OK ||
        helper__pack_text(out, "metadata.yaml", &files->yaml, created, err) != STATUS_OK) {
        return (int)err->code;
    }
    return has_runtime ? helper__pack_text(out, OCI_CONFIG_FILE, &files->runtime, created, err) : STATUS_OK;
}

static int write_descriptions(const json_t *in, struct archive *out, struct error *err)
{
    struct descriptions files = {0};
    const int status = pack_descriptions(in, &files, out, err);
    json_decref(files.metadata);
    buf_free(&files.yaml);
    buf_free(&files.runtime);
    return status;
}

static int write_image(void *ud, struct confined_result *result, struct error *err)
{
    const struct publish *in = ud;
    const bool is_squashfs = str_eq(helper__text(json_object_get(in->in, "compression"), "filter"), "squashfs");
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
        status = write_descriptions(in->in, out, err);
    }
    if (status == STATUS_OK && lstat("templates", &st) == 0 && S_ISDIR(st.st_mode)) {
        status = helper__pack_folder(out, "templates", false, result, err);
    }
    if (status == STATUS_OK) {
        status = in->disk >= 0 ? image_disk__pack(out, in->disk, err)
                               : helper__pack_folder(out, "rootfs", is_squashfs, result, err);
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
 * "architecture", "properties", "created_at", "expires_at", "application" (as in PublishImageRequest) and, for a
 * machine, "scratch" (image_disk.h). */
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
