/* `backup-index` reads a backup's metadata and the positions of its snapshots. `backup-stream` outputs the backup as an
 * uncompressed tar archive. The file is untrusted, so a child without privileges reads it. */
#include "backup_format.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/compression.h"
#include "server/helpers/archive/foreign/vzdump.h"
#include "server/lib/yaml/yaml_json.h"
#include "server/model/backups/carried.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <string.h>
#include <unistd.h>

enum {
    INDEX_BYTES_MAX = 16 << 20, /* enough for thousands of snapshots */
    INDEX_EVENTS_MAX = 4 << 20,
    SNAPSHOTS_MAX = 10000, /* as many as an instance or a volume can have */
    BLOCK_BYTES = 256 << 10,
};
#define HEADER "backup/optimized_header.yaml" /* lists the streams */
#define CONFIG "backup/container/" BACKUP_CONFIG
#define MACHINE "backup/virtual-machine"

struct scan {
    struct archive *archive;
    bool head; /* the file may end after index.yaml */
    json_t *index, *config, *header;
    char config_digest[65];
    int64_t disk_bytes;   /* of a machine; 0 until its disk is found */
    size_t carried_count; /* of the instance's own volumes and their snapshots, as the index lists them */
    /* the path of each snapshot and own volume, and of their disks -> [start, end] in the uncompressed archive, and the
     * size of the first entry */
    json_t *layout;
    json_t *current; /* the span of the last entry, borrowed; NULL if it was not in a snapshot */
};

/* ---- the configuration ---- */

/* `digest` may be NULL. */
static int read_yaml(struct scan *scan, struct archive_entry *entry, const char *path, json_t **out, char *digest,
                     struct error *err)
{
    const struct yaml_limits limits = {path, INDEX_BYTES_MAX, INDEX_EVENTS_MAX};
    struct buf text = {0};
    if (helper__read_entry(scan->archive, entry, path, INDEX_BYTES_MAX, &text, err) != STATUS_OK) {
        buf_free(&text);
        return (int)err->code;
    }
    const char *data = text.data ? text.data : "";
    if (digest) {
        sha256_hex(data, text.len, digest);
    }
    int status = yaml_read(data, text.len, &limits, out, err);
    buf_free(&text);
    if (!status && !json_is_object(*out)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s of the backup is not a map", path);
    }
    return status;
}

/* LXD 6.4 and later write version 2 of the format: `instance` for `container`, and a list of volumes, each with its
 * snapshots. The list may also describe custom volumes that the instance has attached. */
static int convert_to_version_1(json_t *config, struct error *err)
{
    const char *version = helper__text(config, "version");
    json_t *instance = json_object_get(config, "instance"), *volume;
    size_t i;
    if (!*version || str_eq(version, "0") || str_eq(version, "1")) {
        return STATUS_OK;
    }
    if (!str_eq(version, "2")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The backup's metadata has format version %.16s; versions 1 and 2 can be imported "
                         "(lxc export --export-version 2)",
                         version);
    }
    json_object_set(config, "container", instance);
    json_array_foreach(json_object_get(config, "volumes"), i, volume)
    {
        if (!instance || !str_eq(helper__text(volume, "type"), "custom")) {
            json_object_set(config, "volume", volume);
            json_object_set(config, "volume_snapshots", json_object_get(volume, "snapshots"));
            json_object_del(volume, "snapshots");
            break;
        }
    }
    json_object_del(config, "instance");
    json_object_del(config, "volumes");
    json_object_del(config, "pools");
    return STATUS_OK;
}

/* Removes unused fields, which make up most of a long index. */
static void prune_config(json_t *config)
{
    json_t *one;
    size_t i;
    json_object_del(config, "profiles");
    json_array_foreach(json_object_get(config, "snapshots"), i, one)
    {
        json_object_del(one, "expanded_config");
    }
}

/* ---- the layout ---- */

/* The length of the path of an own volume of the instance, or of its snapshot, at the start of `path`, or 0. */
static size_t carried_prefix_length(const char *path)
{
    static const char snapshots[] = "volume-snapshots/";
    const char *rest = strchr(path + strlen(CARRIED_DIRECTORY), '/');
    if (rest == NULL || !str_prefix(++rest, "volume") || str_eq(rest, "volume-snapshots")) {
        return 0;
    }
    rest += str_prefix(rest, snapshots) ? strlen(snapshots) : 0;
    return (size_t)(rest - path) + strcspn(rest, "/");
}

/* The length of "backup/snapshots/NAME", or its counterpart for other volumes, at the start of `path`, or 0. */
static size_t snapshot_prefix_length(const char *path)
{
    static const char *const parents[] = {"backup/snapshots/", "backup/volume-snapshots/", MACHINE "-snapshots/"};
    for (size_t i = 0; i < countof(parents); i++) {
        if (str_prefix(path, parents[i])) {
            return strlen(parents[i]) + strcspn(path + strlen(parents[i]), "/");
        }
    }
    return str_prefix(path, CARRIED_DIRECTORY) ? carried_prefix_length(path) : 0;
}

/* An entry ends where the next header, or the end of the archive, was found. */
static void end_entry(struct scan *scan)
{
    if (scan->current) {
        json_integer_set(json_array_get(scan->current, 1), archive_read_header_position(scan->archive));
    }
    scan->current = NULL;
}

static int begin_entry(struct scan *scan, const char *path, json_int_t size, struct error *err)
{
    char prefix[HELPER_PATH_BYTES_MAX];
    const json_int_t position = archive_read_header_position(scan->archive);
    snprintf(prefix, sizeof(prefix), "%.*s", (int)snapshot_prefix_length(path), path);
    scan->current = json_object_get(scan->layout, prefix);
    if (!*prefix || scan->current) {
        return STATUS_OK;
    }
    if (json_object_size(scan->layout) >
        (size_t)SNAPSHOTS_MAX *
                (str_eq(helper__text(scan->index, "type"), "virtual-machine") || str_prefix(path, MACHINE) ? 2 : 1) +
            scan->carried_count) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The backup has more than %d snapshots", SNAPSHOTS_MAX);
    }
    json_object_set_new(scan->layout, prefix, json_pack("[I, I, I]", position, position, size));
    scan->current = json_object_get(scan->layout, prefix); /* NULL if its name is not UTF-8: no index can list it */
    return STATUS_OK;
}

/* ---- the scan ---- */

static bool index_has_value(const struct scan *scan, const char *key, const char *value)
{
    return str_eq(helper__text(scan->index, key), value);
}

/* The disks of a machine come last, and their sizes are needed before they are unpacked. */
static bool has_disks(const struct scan *scan)
{
    return index_has_value(scan, "type", "virtual-machine") && !index_has_value(scan, "optimized", "true");
}

static void count_carried(struct scan *scan)
{
    const json_t *one;
    size_t i;
    json_array_foreach(json_object_get(scan->index, CARRIED_KEY), i, one)
    {
        scan->carried_count += 1 + json_array_size(json_object_get(json_object_get(one, "config"), "volume_snapshots"));
    }
}

/* With a single snapshot, finding it takes as long as unpacking it. A missing volume must not become an empty one. */
static bool needs_layout(const struct scan *scan)
{
    if (scan->carried_count > 0) {
        return true;
    }
    return json_array_size(json_object_get(scan->index, "snapshots")) > (has_disks(scan) ? 0 : 1) &&
           !index_has_value(scan, "optimized", "true");
}

static bool lacks_header(const struct scan *scan)
{
    return !scan->head && !scan->header && index_has_value(scan, "optimized_header", "true");
}

static bool may_stop(const struct scan *scan)
{
    if (scan->head) {
        return scan->index != NULL;
    }
    const bool only_index = index_has_value(scan, "optimized", "true") || index_has_value(scan, "type", "custom");
    return scan->index && (scan->config || (only_index && json_object_get(scan->index, "config"))) &&
           !lacks_header(scan) && !needs_layout(scan) && (!has_disks(scan) || scan->disk_bytes > 0);
}

static int read_entry(struct scan *scan, struct archive_entry *entry, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    if (!helper__entry_path(archive_entry_pathname(entry), path, sizeof(path), err)) {
        return (int)err->code;
    }
    /* The files of that container must not be searched for an index. */
    if (archive_file_count(scan->archive) == 1 && str_eq(path, VZDUMP_CONFIG)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The file is the backup of a container of Proxmox VE");
    }
    if (!scan->index && str_eq(path, BACKUP_INDEX)) {
        const int status = read_yaml(scan, entry, path, &scan->index, NULL, err);
        count_carried(scan);
        return status;
    }
    if (!scan->header && str_eq(path, HEADER)) {
        return read_yaml(scan, entry, path, &scan->header, NULL, err);
    }
    if (!scan->config && (str_eq(path, CONFIG) || str_eq(path, MACHINE "/" BACKUP_CONFIG))) {
        return read_yaml(scan, entry, path, &scan->config, scan->config_digest, err);
    }
    if (str_eq(path, MACHINE BACKUP_DISK)) {
        scan->disk_bytes = archive_entry_size(entry);
    }
    return begin_entry(scan, path, archive_entry_size(entry), err);
}

static int read_entries(struct scan *scan, struct error *err)
{
    while (!may_stop(scan)) {
        struct archive_entry *entry;
        const int rc = archive_read_next_header(scan->archive, &entry);
        end_entry(scan);
        if (rc == ARCHIVE_EOF) {
            return STATUS_OK;
        }
        if (rc < ARCHIVE_WARN) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Backup is not a readable archive: %s",
                             archive_error_string(scan->archive));
        }
        if (read_entry(scan, entry, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* As in LXD, backup.yaml decides, unless it is known to be unchanged: then only the index can have been edited. */
static int complete_index(const struct scan *scan, struct error *err)
{
    if (!scan->index) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Backup is missing index.yaml");
    }
    if (scan->config && (!json_object_get(scan->index, "config") ||
                         !index_has_value(scan, BACKUP_CONFIG_DIGEST, scan->config_digest))) {
        json_object_set(scan->index, "config", scan->config);
    }
    json_t *config = json_object_get(scan->index, "config");
    if (!config) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has no configuration");
    }
    if (lacks_header(scan)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Backup is missing optimized_header.yaml");
    }
    if (convert_to_version_1(config, err) != STATUS_OK) {
        return (int)err->code;
    }
    prune_config(config);
    json_object_set_new(scan->index, "disk_bytes", json_integer(scan->disk_bytes));
    static const char *const sizes[] = {BACKUP_DATA_BYTES, BACKUP_SNAPSHOT_BYTES, BACKUP_SNAPSHOT_OWN_BYTES};
    for (size_t i = 0; i < countof(sizes); i++) {
        int64_t bytes = 0;
        if (parse_i64(helper__text(scan->index, sizes[i]), 0, INT64_MAX >> 16, &bytes) == 0) {
            json_object_set_new(scan->index, sizes[i], json_integer(bytes));
        }
    }
    json_object_set(scan->index, "header", scan->header);
    json_object_set(scan->index, "layout", needs_layout(scan) ? scan->layout : json_null());
    return STATUS_OK;
}

struct read_job {
    helper_query work;
    int archive;
    int stream; /* the output of backup-stream */
    bool head;
    json_t *out;
};

static int read_index(void *ud, json_t *out, struct error *err)
{
    const struct read_job *reading = ud;
    struct scan scan = {.archive = helper__archive_open(reading->archive, NULL, err), .head = reading->head};
    if (!scan.archive) {
        return (int)err->code;
    }
    scan.layout = json_object();
    int status = read_entries(&scan, err);
    if (status == STATUS_OK) {
        status = complete_index(&scan, err);
    }
    if (status == STATUS_OK) {
        json_object_set(out, "index", scan.index);
    }
    archive_read_free(scan.archive);
    json_decref(scan.index);
    json_decref(scan.config);
    json_decref(scan.header);
    json_decref(scan.layout);
    return status;
}

static int copy_decompressed(void *ud, json_t *out, struct error *err)
{
    static char block[BLOCK_BYTES];
    const struct read_job *reading = ud;
    struct archive_entry *entry;
    struct gunzip *gunzip = NULL; /* verifies the checksum */
    struct archive *archive = helper__archive_open_raw(reading->archive, &gunzip, err);
    if (!archive) {
        helper__gunzip_close(gunzip, false, ERROR_IGNORED);
        return (int)err->code;
    }
    la_ssize_t n = archive_read_next_header(archive, &entry) == ARCHIVE_OK ? 1 : -1;
    while (n > 0 && (n = archive_read_data(archive, block, sizeof(block))) > 0) {
        if (helper__write_all(reading->stream, block, (size_t)n) < 0) {
            n = 0; /* the reader has all that it needs */
        }
    }
    int status = STATUS_OK;
    if (n < 0) {
        status = error_set(err, STATUS_DATA_LOSS, "The backup is damaged: %s", archive_error_string(archive));
    }
    archive_read_free(archive);
    helper__gunzip_close(gunzip, false, ERROR_IGNORED); /* cannot fail without reading the rest */
    return status;
}

/* ---- the commands ---- */

static int read_confined(void *ud, int archive, struct error *err)
{
    const struct confined nothing = {.uid = -1, .gid = -1, .folder = -1};
    struct read_job *reading = ud;
    reading->archive = archive;
    return helper__query_confined(&nothing, reading->work, reading, reading->out, err);
}

static int read_file(const json_t *in, struct read_job *reading, struct error *err)
{
    int file = open(helper__text(in, "file"), O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (file < 0) {
        return error_errno(err, errno, "Failed to open the backup");
    }
    int status = helper__with_tar(file, false, read_confined, reading, err);
    close(file);
    return status;
}

/* Input: "file". Output: "index", in version 1 of the format, with only strings, lists and maps as values. It also has
 * "header" (for an optimized backup), "layout" (see struct scan; null unless it is needed) and the number "disk_bytes"
 * (of a machine in an ordinary backup, or 0). With the input "head", only index.yaml is read, and those three lack. */
int helper__backup_index(const json_t *in, json_t *out, struct error *err)
{
    const bool head = json_is_true(json_object_get(in, "head"));
    return read_file(in, &(struct read_job){.work = read_index, .head = head, .out = out}, err);
}

/* Input: "file" and "stream" (a pipe to write to). */
int helper__backup_stream(const json_t *in, json_t *out, struct error *err)
{
    struct read_job reading = {
        .work = copy_decompressed, .stream = open(helper__text(in, "stream"), O_WRONLY | O_CLOEXEC), .out = out};
    if (reading.stream < 0) {
        return error_errno(err, errno, "Failed to open the transfer");
    }
    int status = read_file(in, &reading, err);
    close(reading.stream);
    return status;
}
