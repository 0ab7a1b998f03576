/* See ova.h. A disk stays where it is in the archive, unless it is compressed, sparse or in several parts. */
#include "ova.h"

#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/images/qcow2.h"
#include <libxml/uri.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SEARCHED_ENTRIES_MAX = 1024, /* before the descriptor, which the standard puts first */
    ENTRIES_MAX = 16384,         /* 32 TiB in the usual parts of 2 GiB */
    MANIFEST_BYTES_MAX = 4 << 20,
    HASH_BYTES = 256 << 10,
};

struct entry {
    const char *path;
    struct file_range range;
    bool regular, verified;
};

struct contents {
    struct arena *arena;
    struct entry *entries;
    size_t count;
    const char *directory; /* of the descriptor: "", or with its slash */
};

/* macOS adds a file "._NAME" for the attributes of each file. */
static bool has_extension(const char *path, const char *extension)
{
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path, *dot = strrchr(name, '.');
    return dot != NULL && strcasecmp(dot, extension) == 0 && !str_prefix(name, "._");
}

bool ova__is_descriptor(const char *path)
{
    return has_extension(path, ".ovf");
}

static bool read_header(struct archive *archive, struct archive_entry **entry)
{
    const int code = archive_read_next_header(archive, entry);
    return code == ARCHIVE_OK || code == ARCHIVE_WARN;
}

bool ova__detect(const struct file_range *file)
{
    struct range_reader reader;
    struct archive_entry *entry = NULL;
    char path[HELPER_PATH_BYTES_MAX] = "";
    bool more = range_reader__open(&reader, file, true, ERROR_IGNORED) == STATUS_OK, found = false;
    for (size_t i = 0; i < SEARCHED_ENTRIES_MAX && more && !found; i++) {
        more = read_header(reader.archive, &entry) &&
               helper__entry_path(archive_entry_pathname(entry), path, sizeof path, ERROR_IGNORED) != NULL;
        found = more && ova__is_descriptor(path);
        more = more && !str_prefix(path, "backup/") && !str_prefix(path, "rootfs"); /* a damaged backup or image */
    }
    range_reader__close(&reader);
    return found;
}

/* ---- the entries ---- */

static int add_entry(struct contents *in, const struct file_range *file, struct archive *archive,
                     struct archive_entry *header, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    if (in->count == ENTRIES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA has more than %d files", ENTRIES_MAX);
    }
    if (helper__entry_path(archive_entry_pathname(header), path, sizeof path, ERROR_IGNORED) == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA has a file whose name is too long or contains \"..\"");
    }
    const int64_t at = archive_filter_bytes(archive, 0), bytes = archive_entry_size(header);
    in->entries = arena_grow(in->arena, in->entries, in->count, sizeof *in->entries);
    struct entry *entry = &in->entries[in->count++];
    *entry = (struct entry){arena_strdup(in->arena, path),
                            {file->fd, file->offset + at, bytes},
                            archive_entry_filetype(header) == AE_IFREG && archive_entry_hardlink(header) == NULL};
    if (entry->regular && (archive_entry_sparse_count(header) > 0 || archive_filter_count(archive) > 1)) {
        return file_range__extract(file->fd, archive, bytes, &entry->range, err);
    }
    if (entry->regular && !file_range__holds(file, (uint64_t)at, (uint64_t)bytes)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA is truncated in \"%s\"",
                         ovf__printable(path, in->arena));
    }
    return STATUS_OK;
}

static int list_entries(struct contents *in, const struct file_range *file, struct error *err)
{
    struct range_reader reader;
    struct archive_entry *header = NULL;
    int status = range_reader__open(&reader, file, true, err);
    for (int code; status == STATUS_OK && (code = archive_read_next_header(reader.archive, &header)) != ARCHIVE_EOF;) {
        status = code == ARCHIVE_OK || code == ARCHIVE_WARN
                     ? add_entry(in, file, reader.archive, header, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "The OVA is truncated or damaged");
    }
    range_reader__close(&reader);
    return status;
}

/* As in tar, a later entry replaces an earlier one. */
static struct entry *find_path(const struct contents *in, const char *name, const char *suffix)
{
    char joined[HELPER_PATH_BYTES_MAX], path[HELPER_PATH_BYTES_MAX];
    snprintf(joined, sizeof joined, "%s%s%s", in->directory, name, suffix);
    if (helper__entry_path(joined, path, sizeof path, ERROR_IGNORED) == NULL) {
        return NULL;
    }
    for (size_t i = in->count; i-- > 0;) {
        if (str_eq(in->entries[i].path, path)) {
            return &in->entries[i];
        }
    }
    return NULL;
}

/* A name is a URL, but most exporters do not escape it. */
static struct entry *find_entry(const struct contents *in, const char *name, const char *suffix)
{
    struct entry *entry = find_path(in, name, suffix);
    char *decoded = entry == NULL && strchr(name, '%') != NULL ? xmlURIUnescapeString(name, 0, NULL) : NULL;
    if (decoded != NULL) {
        entry = find_path(in, decoded, suffix);
        xmlFree(decoded);
    }
    return entry;
}

/* The text ends with a null byte. */
static int read_text(const struct contents *in, const struct entry *entry, int64_t bytes_max, char **out,
                     struct error *err)
{
    if (entry->range.length > bytes_max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's file \"%s\" is larger than %d MiB",
                         ovf__printable(entry->path, in->arena), (int)(bytes_max >> 20));
    }
    *out = arena_alloc(in->arena, (size_t)entry->range.length + 1);
    return file_range__read(&entry->range, 0, *out, (size_t)entry->range.length)
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "Failed to read the OVA");
}

/* ---- the manifest ---- */

static bool has_digest(const struct file_range *range, const EVP_MD *algorithm, const char *expected)
{
    static uint8_t block[HASH_BYTES];
    uint8_t digest[EVP_MAX_MD_SIZE];
    char text[2 * EVP_MAX_MD_SIZE + 1];
    unsigned length = 0;
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool hashed = context != NULL && EVP_DigestInit_ex(context, algorithm, NULL) == 1;
    for (int64_t at = 0; hashed && at < range->length; at += HASH_BYTES) {
        const size_t bytes = range->length - at < HASH_BYTES ? (size_t)(range->length - at) : HASH_BYTES;
        hashed = file_range__read(range, (uint64_t)at, block, bytes) && EVP_DigestUpdate(context, block, bytes) == 1;
    }
    hashed = hashed && EVP_DigestFinal_ex(context, digest, &length) == 1;
    EVP_MD_CTX_free(context);
    hex_encode(digest, length, text);
    return hashed && strncasecmp(expected, text, strlen(text)) == 0;
}

/* "SHA256(NAME)= DIGEST", with any spaces. A file that the archive lacks is reported only if the machine needs it. */
static int verify_line(const struct contents *in, char *line, struct error *err)
{
    char *algorithm = strcasestr(line, "SHA"), *name = strchr(line, '('), *end = strrchr(line, ')');
    if (algorithm == NULL || name == NULL || end == NULL || name < algorithm || end < name) {
        return STATUS_OK;
    }
    *name++ = *end++ = '\0';
    algorithm[strcspn(algorithm, " ")] = '\0';
    const EVP_MD *digest = EVP_get_digestbyname(algorithm);
    struct entry *entry = find_entry(in, name, "");
    if (digest == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's manifest has the unknown algorithm \"%s\"",
                         ovf__printable(algorithm, in->arena));
    }
    if (entry == NULL || !entry->regular || entry->verified) {
        return STATUS_OK;
    }
    entry->verified = true;
    if (!has_digest(&entry->range, digest, end + strspn(end, " =\t"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The OVA's file \"%s\" does not have the checksum in the manifest; if you have edited the "
                         "file, leave the manifest (.mf) out",
                         ovf__printable(entry->path, in->arena));
    }
    return STATUS_OK;
}

static int verify_manifest(const struct contents *in, struct entry *manifest, struct error *err)
{
    char *text = NULL;
    manifest->verified = true; /* some list themselves */
    int status = read_text(in, manifest, MANIFEST_BYTES_MAX, &text, err);
    for (char *line; status == STATUS_OK && (line = strsep(&text, "\r\n")) != NULL;) {
        status = verify_line(in, line, err);
    }
    return status;
}

/* ---- the disks ---- */

static const struct entry *find_part(const struct contents *in, const char *name, size_t index)
{
    char suffix[32];
    snprintf(suffix, sizeof suffix, ".%09zu", index);
    const struct entry *entry = find_entry(in, name, suffix);
    return entry != NULL && entry->regular ? entry : NULL;
}

static int locate_file(const struct contents *in, const struct ovf_drive *drive, struct file_range *out,
                       struct error *err)
{
    const struct entry *entry = find_entry(in, drive->file, ""), *part = find_part(in, drive->file, 0);
    const char *name = ovf__printable(drive->file, in->arena);
    if (entry != NULL && !entry->regular) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's file \"%s\" is a link or no regular file", name);
    }
    const bool has_parts = entry == NULL && find_part(in, drive->file, 1) != NULL;
    if ((entry == NULL && part == NULL) || (has_parts && !drive->chunked)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA is truncated or incomplete: it lacks \"%s\"", name);
    }
    *out = has_parts ? (struct file_range){0} : (entry != NULL ? entry : part)->range;
    for (size_t i = 0; has_parts && (part = find_part(in, drive->file, i)) != NULL; i++) {
        if (file_range__join(out, &part->range, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_disk(const struct contents *in, const struct ovf_drive *drive, struct disk_file *out, struct error *err)
{
    if (drive->file == NULL) {
        *out = (struct disk_file){.format = "raw", .bytes = drive->capacity};
        return drive->capacity >= DISK_SECTOR_BYTES && drive->capacity <= DISK_BYTES_MAX
                   ? STATUS_OK
                   : error_set(err, STATUS_INVALID_ARGUMENT, "A blank disk must have between %d bytes and %d TiB",
                               DISK_SECTOR_BYTES, (int)(DISK_BYTES_MAX >> 40));
    }
    const char *name = arena_printf(in->arena, "The OVA's disk \"%s\"", ovf__printable(drive->file, in->arena));
    if (locate_file(in, drive, &out->range, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (file_range__decompress(&out->range, err) != STATUS_OK) {
        return error_prefix(err, "%s", name);
    }
    if (disk_formats__check(out, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A damaged header must not turn a disk of another format into a raw one. */
    if (str_eq(out->format, "raw") && !drive->cd && out->bytes < drive->capacity) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "%s is truncated or damaged: it has no known format, and %lld of %lld bytes", name,
                         (long long)out->bytes, (long long)drive->capacity);
    }
    return STATUS_OK;
}

static int read_descriptor(struct contents *in, struct ovf_machine *out, struct error *err)
{
    const struct entry *descriptor = NULL;
    char *text = NULL;
    for (size_t i = 0; i < in->count; i++) {
        const struct entry *entry = &in->entries[i];
        if (!entry->regular || !ova__is_descriptor(entry->path)) {
            continue;
        }
        if (descriptor != NULL && !str_eq(descriptor->path, entry->path)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA has several OVF descriptors");
        }
        descriptor = entry;
    }
    if (descriptor == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The OVA's descriptor is a link or no regular file");
    }
    const char *slash = strrchr(descriptor->path, '/');
    in->directory =
        arena_strndup(in->arena, descriptor->path, slash != NULL ? (size_t)(slash + 1 - descriptor->path) : 0);
    if (read_text(in, descriptor, OVF_BYTES_MAX, &text, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovf__read(text, (size_t)descriptor->range.length, in->arena, out, err);
}

int ova__read(const struct file_range *file, struct arena *arena, struct ova *out, struct error *err)
{
    struct contents in = {.arena = arena};
    if (list_entries(&in, file, err) != STATUS_OK || read_descriptor(&in, &out->machine, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = in.count; i-- > 0;) {
        if (in.entries[i].regular && has_extension(in.entries[i].path, ".mf")) {
            if (verify_manifest(&in, &in.entries[i], err) != STATUS_OK) {
                return (int)err->code;
            }
            break;
        }
    }
    for (size_t i = 0; i < out->machine.drive_count; i++) {
        if (read_disk(&in, &out->machine.drives[i], &out->disks[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
