/* Turns the tar stream of a backup into a listing; see listing.h. Nothing here sends a request. */
#include "client/cli/admin/migrate/listing.h"
#include "server/model/machines/machine_files.h"
#include "server/model/storage/file_attributes.h"
#include "server/model/storage/pax_records.h"

#include <archive.h>
#include <archive_entry.h>
#include <errno.h>
#include <locale.h>
#include <openssl/evp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zlib.h>

enum { BLOCK_BYTES = 64 << 10, DISK_BLOCK_BYTES = 4096 };

/* ---- the stream ---- */

struct tar_stream {
    int fd;
    struct pax_records records;
    char block[BLOCK_BYTES];
};

static la_ssize_t read_block(struct archive *archive, void *ud, const void **block)
{
    struct tar_stream *stream = ud;
    ssize_t count = 0;
    do {
        count = read(stream->fd, stream->block, sizeof stream->block);
    } while (count < 0 && errno == EINTR);
    if (count < 0) {
        archive_set_error(archive, errno, "%s", strerror(errno));
        return count;
    }
    pax_records_add(&stream->records, stream->block, (size_t)count);
    *block = stream->block;
    return count;
}

/* ---- attributes ---- */

static const char *const acl_names[LISTED_ACLS] = {"system.posix_acl_access", "system.posix_acl_default"};

static uint64_t checksum(const char *name, const void *value, size_t size)
{
    return crc32_z(crc32_z(0, (const Bytef *)name, strlen(name) + 1), value, size);
}

/* Covers the "effective" flag and the sets. The revision and the root's ID depend on the UID/GID map. */
static uint64_t capability_checksum(const uint8_t *value, size_t size)
{
    enum { HEAD_BYTES = 4, SETS_BYTES = 16 };
    uint8_t parts[1 + SETS_BYTES] = {0};
    if (size > HEAD_BYTES) {
        parts[0] = value[0];
        memcpy(parts + 1, value + HEAD_BYTES, size - HEAD_BYTES < SETS_BYTES ? size - HEAD_BYTES : SETS_BYTES);
    }
    return checksum(ATTRIBUTE_CAPABILITY, parts, sizeof parts);
}

/* File systems keep data of their own in trusted.*, so only the marks of overlayfs count there. */
static bool is_privileged_data(const char *name)
{
    return attribute_needs_privilege(name) && !attribute_is_host_label(name) &&
           (!str_prefix(name, "trusted.") || str_prefix(name, "trusted.overlay."));
}

static void add_attribute(struct listed_file *file, const char *name, const void *value, size_t size,
                          struct arena *arena)
{
    for (size_t i = 0; i < LISTED_ACLS && size > 0; i++) {
        if (str_eq(name, acl_names[i])) {
            file->acls[i] = (struct listed_acl){.value = arena_memdup(arena, value, size), .size = size};
        }
    }
    if (str_eq(name, ATTRIBUTE_CAPABILITY)) {
        file->attributes += capability_checksum(value, size);
    } else if (str_prefix(name, "user.") && size > 0) {
        file->attributes += checksum(name, value, size);
    } else if (is_privileged_data(name) && size > 0) {
        file->privileged_attributes += checksum(name, value, size);
        file->privileged_name = arena_strdup(arena, name);
    }
}

static void read_attributes(struct listed_file *file, struct archive_entry *entry, struct arena *arena)
{
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    json_t *seen = json_object(); /* libarchive writes each attribute in two notations */
    archive_entry_xattr_reset(entry);
    while (archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK) {
        char *decoded = attribute_decode(name);
        if (json_object_get(seen, decoded) == NULL) {
            json_object_set_new_nocheck(seen, decoded, json_true());
            add_attribute(file, decoded, value, size, arena);
        }
        free(decoded);
    }
    json_decref(seen);
}

static void read_converted_acls(struct listed_file *file, const struct tar_stream *stream, struct archive *archive,
                                struct arena *arena)
{
    for (size_t i = 0; i < LISTED_ACLS; i++) {
        size_t size = 0;
        const char *value = pax_records_find_acl(&stream->records, archive_filter_bytes(archive, 0), i == 1, &size);
        if (value != NULL) {
            file->acls[i] =
                (struct listed_acl){.value = arena_memdup(arena, value, size), .size = size, .inside = true};
        }
    }
}

/* ---- entries ---- */

/* Returns the rest of a path that is `directory` or lies in it, or NULL. */
static const char *path_below(const char *path, const char *directory)
{
    const size_t len = strlen(directory);
    return str_prefix(path, directory) && (path[len] == '\0' || path[len] == '/') ? path + len : NULL;
}

/* Converts a path of the archive to a name of the listing. Returns NULL for metadata. */
static const char *listed_name(const char *path, bool instance, struct arena *arena)
{
    const char *snapshot = "", *rest = path_below(path, instance ? "backup/container" : "backup/volume");
    const char *in_snapshots = path_below(path, instance ? "backup/snapshots" : "backup/volume-snapshots");
    if (in_snapshots != NULL && in_snapshots[0] == '/' && in_snapshots[1] != '\0') {
        snapshot = in_snapshots + 1;
        rest = snapshot + strcspn(snapshot, "/");
    }
    if (rest != NULL && instance) {
        rest = path_below(rest, "/rootfs");
    }
    if (rest == NULL) {
        return NULL;
    }
    rest += *rest == '/';
    const size_t len = strlen(rest);
    return arena_printf(arena, "%.*s/%.*s", (int)strcspn(snapshot, "/"), snapshot,
                        (int)(len > 0 && rest[len - 1] == '/' ? len - 1 : len), rest);
}

/* Returns the listing's name for the disk of a machine or a block volume, or NULL for another entry. */
static const char *disk_name(struct archive_entry *entry, struct arena *arena)
{
    static const char *const owners[] = {"backup/virtual-machine", "backup/volume"};
    const char *path = archive_entry_pathname(entry), *suffix = path != NULL ? strrchr(path, '.') : NULL;
    for (size_t i = 0; i < countof(owners) && str_eq(suffix, ".img"); i++) {
        const char *rest = str_prefix(path, owners[i]) ? path + strlen(owners[i]) : "";
        const char *snapshot = rest == suffix ? rest : str_prefix(rest, "-snapshots/") ? strchr(rest, '/') + 1 : NULL;
        if (snapshot != NULL && strchr(snapshot, '/') == NULL && archive_entry_filetype(entry) == AE_IFREG) {
            return arena_printf(arena, "%.*s/" MACHINE_DISK_NAME, (int)(suffix - snapshot), snapshot);
        }
    }
    return NULL;
}

static void digest_bytes(EVP_MD_CTX *context, const void *data, size_t size)
{
    if (EVP_DigestUpdate(context, data, size) != 1) {
        core_oom();
    }
}

static void digest_hole(EVP_MD_CTX *context, int64_t size)
{
    static const uint8_t zeros[BLOCK_BYTES];
    for (; size > 0; size -= BLOCK_BYTES) {
        digest_bytes(context, zeros, size < BLOCK_BYTES ? (size_t)size : BLOCK_BYTES);
    }
}

/* Holes count as zeros. archive_read_data() would return nothing for a file that is one hole. */
static bool digest_content(struct archive *archive, int64_t size, uint8_t digest[LISTING_DIGEST_BYTES])
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    const void *block = NULL;
    size_t count = 0;
    la_int64_t offset = 0, digested = 0;
    int code = ARCHIVE_OK;
    if (context == NULL || EVP_DigestInit_ex(context, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
    while ((code = archive_read_data_block(archive, &block, &count, &offset)) == ARCHIVE_OK) {
        if (count > 0) {
            digest_hole(context, offset - digested);
            digest_bytes(context, block, count);
            digested = offset + (la_int64_t)count;
        }
    }
    digest_hole(context, code == ARCHIVE_EOF ? size - digested : 0);
    const bool complete = code == ARCHIVE_EOF && EVP_DigestFinal_ex(context, digest, NULL) == 1;
    EVP_MD_CTX_free(context);
    return complete;
}

struct disk_block {
    int64_t number;
    uint8_t data[DISK_BLOCK_BYTES];
};

/* Also clears the block. */
static void digest_block(EVP_MD_CTX *context, struct disk_block *block)
{
    if (block->data[0] != 0 || memcmp(block->data, block->data + 1, DISK_BLOCK_BYTES - 1) != 0) {
        digest_bytes(context, block, sizeof *block);
        memset(block->data, 0, DISK_BLOCK_BYTES);
    }
}

/* A disk is mostly zeros, so only its other blocks count, each with its number. */
static bool digest_disk(struct archive *archive, uint8_t digest[LISTING_DIGEST_BYTES])
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    struct disk_block block = {0};
    const void *data = NULL;
    size_t count = 0;
    la_int64_t offset = 0;
    int code = ARCHIVE_OK;
    if (context == NULL || EVP_DigestInit_ex(context, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
    while ((code = archive_read_data_block(archive, &data, &count, &offset)) == ARCHIVE_OK) {
        for (size_t done = 0; done < count;) {
            const int64_t at = offset + (int64_t)done;
            const size_t within = (size_t)at % DISK_BLOCK_BYTES;
            const size_t taken = count - done < DISK_BLOCK_BYTES - within ? count - done : DISK_BLOCK_BYTES - within;
            if (at / DISK_BLOCK_BYTES != block.number) {
                digest_block(context, &block);
                block.number = at / DISK_BLOCK_BYTES;
            }
            memcpy(block.data + within, (const uint8_t *)data + done, taken);
            done += taken;
        }
    }
    digest_block(context, &block);
    const bool complete = code == ARCHIVE_EOF && EVP_DigestFinal_ex(context, digest, NULL) == 1;
    EVP_MD_CTX_free(context);
    return complete;
}

/* A hard link gets its target as `first_name`, until resolve_links(). */
static bool add_file(struct listing *listing, struct tar_stream *stream, struct archive *archive,
                     struct archive_entry *entry, bool instance)
{
    const char *path = archive_entry_pathname(entry), *link = archive_entry_hardlink(entry);
    const char *target = archive_entry_symlink(entry);
    struct listed_file file = {.name = path != NULL ? listed_name(path, instance, &listing->arena) : NULL,
                               .first_name = link != NULL ? listed_name(link, instance, &listing->arena) : NULL,
                               .target = target != NULL ? arena_strdup(&listing->arena, target) : "",
                               .mode = archive_entry_mode(entry),
                               .uid = archive_entry_uid(entry),
                               .gid = archive_entry_gid(entry),
                               .mtime_s = archive_entry_mtime(entry)};
    read_attributes(&file, entry, &listing->arena);
    read_converted_acls(&file, stream, archive, &listing->arena);
    stream->records.header_position = -1;
    const char *disk = disk_name(entry, &listing->arena);
    if (disk != NULL) { /* only its content matters */
        file = (struct listed_file){.name = disk, .target = "", .mode = AE_IFREG};
    }
    if (file.name == NULL) {
        return archive_read_data_skip(archive) == ARCHIVE_OK;
    }
    if (disk != NULL ? !digest_disk(archive, file.content)
                     : !digest_content(archive, archive_entry_size(entry), file.content)) {
        return false;
    }
    listing->files = arena_grow(&listing->arena, listing->files, listing->count, sizeof file);
    listing->files[listing->count++] = file;
    return true;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct listed_file *)a)->name, ((const struct listed_file *)b)->name);
}

static struct listed_file *find_file(const struct listing *listing, const char *name)
{
    const struct listed_file wanted = {.name = name};
    return name != NULL ? bsearch(&wanted, listing->files, listing->count, sizeof wanted, compare_names) : NULL;
}

/* An archive describes a file once, under whichever name its writer has met first. */
static void resolve_links(struct listing *listing)
{
    struct listed_file **described = xcalloc(listing->count, sizeof(void *));
    for (size_t i = 0; i < listing->count; i++) {
        described[i] = find_file(listing, listing->files[i].first_name);
        listing->files[i].first_name = NULL;
    }
    for (size_t i = 0; i < listing->count; i++) { /* in the order of the names */
        struct listed_file *file = &listing->files[i], *target = described[i];
        const char *name = file->name;
        if (target == NULL) {
            continue;
        }
        if (target->first_name == NULL) {
            target->first_name = target < file ? target->name : name;
        }
        *file = *target;
        file->name = name;
    }
    free(described);
}

int listing_parse(int fd, bool instance, struct listing *out, struct error *err)
{
    struct archive *archive = archive_read_new();
    struct archive_entry *entry = NULL;
    struct tar_stream stream = {.fd = fd};
    const locale_t plain = newlocale(LC_ALL_MASK, "C", (locale_t)0);
    if (archive == NULL || plain == (locale_t)0) {
        core_oom();
    }
    const locale_t former = uselocale(plain); /* in other locales, libarchive would normalize the names */
    archive_read_support_format_tar(archive);
    int code = archive_read_open(archive, &stream, NULL, read_block, NULL);
    while (code == ARCHIVE_OK || code == ARCHIVE_WARN) {
        stream.records.header_position = archive_filter_bytes(archive, 0);
        code = archive_read_next_header(archive, &entry);
        if ((code == ARCHIVE_OK || code == ARCHIVE_WARN) && !add_file(out, &stream, archive, entry, instance)) {
            code = ARCHIVE_FATAL;
        }
    }
    const char *reason = archive_error_string(archive);
    const int status = code == ARCHIVE_EOF
                           ? STATUS_OK
                           : error_set(err, STATUS_DATA_LOSS, "Invalid backup: %s", reason != NULL ? reason : "");
    archive_read_free(archive);
    buf_free(&stream.records.kept);
    uselocale(former);
    freelocale(plain);
    if (status == STATUS_OK && out->count > 0) {
        qsort(out->files, out->count, sizeof *out->files, compare_names);
        resolve_links(out);
    }
    return status;
}
