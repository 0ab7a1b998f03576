/* `backup`: writes an instance's volumes, or a custom volume, as one file in LXD's format. A child with the privileges
 * of the container's root reads each volume (transfer.c), and a child without privileges compresses their output.
 * Removing the file cancels the backup. */
#include "backup_format.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/compression.h"
#include "server/helpers/archive/images/image_disk.h"
#include "server/helpers/archive/restic/restic.h"
#include "server/lib/yaml/yaml_json.h"
#include "tar_part.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    END_BYTES = 1024,           /* the zeros that end a tar archive */
    INDEX_BYTES_MAX = 16 << 20, /* the limit of backup_index.c */
};

static int write_yaml(int stream, const char *path, int mode, const json_t *value, struct error *err)
{
    struct buf text = {0};
    int status = yaml_write_file(value, path, INDEX_BYTES_MAX, &text, err);
    if (!status)
        status = helper__part_text(stream, path, mode, &text, err);
    buf_free(&text);
    return status;
}

/* A disk is stored as one file, beside the path at which other volumes have their directory. */
static int write_disk(const char *volume, const char *prefix, int stream, struct confined_result *result,
                      struct error *err)
{
    const int folder = open(volume, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (folder < 0) {
        return error_errno(err, errno, "Failed to open the volume");
    }
    int disk = -1;
    const int opened = image_disk__open_raw(folder, &disk, err);
    close(folder);
    if (opened != STATUS_OK) {
        return opened;
    }
    char *path = xasprintf("%s" BACKUP_DISK, prefix);
    const int64_t size = lseek(disk, 0, SEEK_END);
    const int status = helper__part_file(stream, path, disk, size, err);
    result->entries++;
    result->bytes += size;
    close(disk);
    free(path);
    return status;
}

/* Writes a stream that the pool's driver has created from a volume. */
static int write_stream(const char *stream, const char *prefix, int to, struct confined_result *result,
                        struct error *err)
{
    char *path = xasprintf("%s" BACKUP_STREAM, prefix);
    struct stat st = {.st_size = 0};
    int file = open(stream, O_RDONLY | O_CLOEXEC);
    int status = file < 0 || fstat(file, &st) < 0 ? error_errno(err, errno, "Failed to open the stream of a volume")
                                                  : helper__part_file(to, path, file, st.st_size, err);
    if (status == STATUS_OK) {
        result->entries++;
        result->bytes += st.st_size;
    }
    if (file >= 0) {
        close(file);
    }
    free(path);
    return status;
}

/* The configuration is in the index and again in backup.yaml, which comes early so that an import need not search for
 * it. Its digest in the index tells an import which of the two was edited. */
static int write_index(const json_t *in, int stream, struct error *err)
{
    json_t *index = json_object_get(in, "index");
    const char *config_path = helper__text(in, "config");
    if (!*config_path) {
        return write_yaml(stream, BACKUP_INDEX, 0644, index, err);
    }
    struct buf config = {0};
    char digest[65];
    if (yaml_write_file(json_object_get(index, "config"), config_path, INDEX_BYTES_MAX, &config, err) != STATUS_OK) {
        buf_free(&config);
        return (int)err->code;
    }
    sha256_hex(config.data, config.len, digest);
    json_object_set_new(index, BACKUP_CONFIG_DIGEST, json_string(digest));
    int status = write_yaml(stream, BACKUP_INDEX, 0644, index, err);
    if (status == STATUS_OK) {
        status = helper__part_text(stream, config_path, 0400, &config, err);
    }
    buf_free(&config);
    return status;
}

static int write_volume(const json_t *in, const json_t *volume, int stream, struct confined_result *result,
                        struct error *err)
{
    const struct backup_place place = {
        helper__text(volume, "prefix"), helper__text(volume, "folder"),
        .machine = json_is_true(json_object_get(volume, "machine")),
        .refuses_acls = str_eq(helper__text(json_object_get(in, "compression"), "filter"), "squashfs")};
    const char *path = helper__text(volume, "volume");
    if (*helper__text(volume, "stream") != '\0') {
        return write_stream(helper__text(volume, "stream"), place.prefix, stream, result, err);
    }
    if (json_is_true(json_object_get(volume, "disk"))) {
        return write_disk(path, place.prefix, stream, result, err);
    }
    if (helper__pack_place(path, helper__number(in, "size", 0), &place, stream, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return place.machine ? write_disk(path, place.prefix, stream, result, err) : STATUS_OK;
}

/* Only backups in targets are rehearsed, and only they have "dependencies". */
static int add_size(const json_t *in, struct error *err)
{
    json_t *index = json_object_get(in, "index");
    if (json_object_get(index, "dependencies") == NULL) {
        return STATUS_OK;
    }
    return helper__measure_volumes(json_object_get(in, "volumes"), helper__number(in, "size", 0), index, err);
}

static int write_all(const json_t *in, int stream, struct confined_result *result, struct error *err)
{
    static const char end[END_BYTES];
    const json_t *volume;
    size_t i;
    int status = add_size(in, err) == STATUS_OK ? write_index(in, stream, err) : (int)err->code;
    if (!status && json_is_object(json_object_get(in, "header"))) {
        status = write_yaml(stream, "backup/optimized_header.yaml", 0644, json_object_get(in, "header"), err);
    }
    json_array_foreach(json_object_get(in, "volumes"), i, volume)
    {
        struct confined_result one = {0};
        if (status) {
            return status;
        }
        if (json_object_get(in, "repository") != NULL && restic__restore_for_export(in, volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = write_volume(in, volume, stream, &one, err);
        result->entries += one.entries;
        result->bytes += one.bytes;
        result->omitted |= one.omitted;
    }
    if (!status && write(stream, end, sizeof(end)) != (ssize_t)sizeof(end)) {
        status = error_set(err, STATUS_UNAVAILABLE, "Failed to finish the backup");
    }
    return status;
}

/* Input: "file" (an existing file to fill), "compression" (compressor.c), "index" (as JSON), "config" (the path in the
 * archive at which the index's "config" is repeated), "volumes" (each with "volume", "prefix", "folder", "disk",
 * "machine" and "stream"), "header" (for streams) and "size" (of UID/GID maps). With the input of `restic-restore`,
 * each volume is first restored into its directory. Output: "entries", "bytes" and "omitted". */
int helper__backup(const json_t *in, json_t *out, struct error *err)
{
    struct compressor compressor = {0};
    struct confined_result result = {0};
    int file = open(helper__text(in, "file"), O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    if (file < 0) {
        return errno == ENOENT ? error_set(err, STATUS_CANCELLED, "The backup was cancelled")
                               : error_errno(err, errno, "Failed to open the backup");
    }
    int status = helper__compressor_begin(json_object_get(in, "compression"), file, "backup", &compressor, err);
    close(file);
    if (status) {
        return status;
    }
    status = write_all(in, compressor.stream, &result, err);
    status = helper__compressor_end(&compressor, status, err);
    json_object_set_new(out, "entries", json_integer(result.entries));
    json_object_set_new(out, "bytes", json_integer(result.bytes));
    json_object_set_new(out, "omitted", json_integer(result.omitted));
    return status;
}
