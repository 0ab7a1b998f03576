/* See vzdump.h. */
#include "vzdump.h"

#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/backups/backup_format.h"
#include "server/helpers/archive/images/qcow2.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { FILE_BLOCK_BYTES = 4096, INODE_BYTES = 256, MIB = 1 << 20 };

/* ---- the archive ---- */

int vzdump__refuse_damaged(struct archive *archive, struct error *err)
{
    const char *why = archive_error_string(archive);
    return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is damaged: %s", why != NULL ? why : "it is truncated");
}

/* libarchive would stop decompressing at the end of the tar archive, before the checksum. So there are two readers. */
static la_ssize_t read_content(struct archive *tar, void *ud, const void **block)
{
    struct archive *content = ud;
    size_t bytes = 0;
    la_int64_t at = 0;
    const int code = archive_read_data_block(content, block, &bytes, &at);
    if (code < ARCHIVE_WARN) {
        const char *why = archive_error_string(content);
        archive_set_error(tar, EILSEQ, "%s", why != NULL ? why : "it cannot be decompressed");
        return ARCHIVE_FATAL;
    }
    return code == ARCHIVE_EOF ? 0 : (la_ssize_t)bytes;
}

int vzdump__open(struct vzdump_reader *reader, const struct file_range *file, struct error *err)
{
    reader->tar = archive_read_new();
    if (reader->tar == NULL) {
        core_oom();
    }
    if (range_reader__open(&reader->content, file, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (archive_read_support_format_tar(reader->tar) != ARCHIVE_OK ||
        archive_read_open(reader->tar, reader->content.archive, NULL, read_content, NULL) != ARCHIVE_OK) {
        return vzdump__refuse_damaged(reader->tar, err);
    }
    return STATUS_OK;
}

int vzdump__finish(struct vzdump_reader *reader, struct error *err)
{
    const void *block = NULL;
    la_ssize_t bytes = 0;
    if (helper__archive_is_cut(reader->tar)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is damaged: it is truncated");
    }
    do {
        bytes = read_content(reader->tar, reader->content.archive, &block);
    } while (bytes > 0);
    return bytes == 0 ? STATUS_OK : vzdump__refuse_damaged(reader->tar, err);
}

void vzdump__close(struct vzdump_reader *reader)
{
    archive_read_free(reader->tar);
    range_reader__close(&reader->content);
}

bool vzdump__detect(const struct file_range *file)
{
    char path[HELPER_PATH_BYTES_MAX];
    struct range_reader reader;
    struct archive_entry *entry = NULL;
    const bool found = range_reader__open(&reader, file, true, ERROR_IGNORED) == STATUS_OK &&
                       archive_read_next_header(reader.archive, &entry) >= ARCHIVE_WARN && entry != NULL &&
                       helper__entry_path(archive_entry_pathname(entry), path, sizeof path, ERROR_IGNORED) != NULL &&
                       str_eq(path, VZDUMP_CONFIG);
    range_reader__close(&reader);
    return found;
}

/* ---- entries ---- */

bool vzdump__is_within(const char *path, const char *mount_point)
{
    const size_t length = strlen(mount_point);
    return length == 0 || (str_prefix(path, mount_point) && (path[length] == '\0' || path[length] == '/'));
}

int vzdump__count(struct archive_entry *entry, int64_t *bytes, struct error *err)
{
    int64_t data = archive_entry_filetype(entry) == AE_IFDIR ? FILE_BLOCK_BYTES : 0;
    if (archive_entry_filetype(entry) == AE_IFREG && archive_entry_hardlink(entry) == NULL) {
        data = helper__stored_bytes(entry);
    }
    if (data < 0 || data > DISK_BYTES_MAX - *bytes) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup expands to more than %d TiB",
                         (int)(DISK_BYTES_MAX >> 40));
    }
    *bytes += (data + FILE_BLOCK_BYTES - 1) / FILE_BLOCK_BYTES * FILE_BLOCK_BYTES + INODE_BYTES;
    return STATUS_OK;
}

/* The IDs of Debian's package base-passwd. Returns -1 for another name. */
static int find_id(const char *name, bool is_group)
{
    static const struct {
        const char *name;
        int user, group;
    } known[] = {
        {"root", 0, 0},       {"daemon", 1, 1},    {"bin", 2, 2},        {"sys", 3, 3},         {"adm", -1, 4},
        {"sync", 4, -1},      {"tty", -1, 5},      {"games", 5, 60},     {"disk", -1, 6},       {"man", 6, 12},
        {"lp", 7, 7},         {"mail", 8, 8},      {"news", 9, 9},       {"uucp", 10, 10},      {"proxy", 13, 13},
        {"kmem", -1, 15},     {"dialout", -1, 20}, {"fax", -1, 21},      {"voice", -1, 22},     {"cdrom", -1, 24},
        {"floppy", -1, 25},   {"tape", -1, 26},    {"sudo", -1, 27},     {"audio", -1, 29},     {"dip", -1, 30},
        {"www-data", 33, 33}, {"backup", 34, 34},  {"operator", -1, 37}, {"list", 38, 38},      {"irc", 39, 39},
        {"src", -1, 40},      {"shadow", -1, 42},  {"utmp", -1, 43},     {"video", -1, 44},     {"sasl", -1, 45},
        {"plugdev", -1, 46},  {"staff", -1, 50},   {"users", -1, 100},   {"nobody", 65534, -1}, {"nogroup", -1, 65534}};
    for (size_t i = 0; i < countof(known); i++) {
        if (str_eq(known[i].name, name)) {
            return is_group ? known[i].group : known[i].user;
        }
    }
    return -1;
}

bool vzdump__resolve_acl(struct archive_entry *entry)
{
    if (archive_entry_acl_types(entry) == 0) {
        return true;
    }
    struct archive_entry *stored = archive_entry_clone(entry);
    if (stored == NULL) {
        core_oom();
    }
    bool is_complete = true;
    int type = 0, permissions = 0, tag = 0, id = 0;
    const char *name = NULL;
    archive_entry_acl_clear(entry); /* libarchive cannot change a single entry */
    archive_entry_acl_reset(stored, ARCHIVE_ENTRY_ACL_TYPE_POSIX1E);
    while (archive_entry_acl_next(stored, ARCHIVE_ENTRY_ACL_TYPE_POSIX1E, &type, &permissions, &tag, &id, &name) ==
           ARCHIVE_OK) {
        const bool is_named = tag == ARCHIVE_ENTRY_ACL_USER || tag == ARCHIVE_ENTRY_ACL_GROUP;
        id = is_named && id < 0 ? find_id(name, tag == ARCHIVE_ENTRY_ACL_GROUP) : id;
        if (is_named && id < 0) {
            is_complete = false;
        } else {
            archive_entry_acl_add_entry(entry, type, permissions, tag, id, NULL);
        }
    }
    archive_entry_free(stored);
    return is_complete;
}

struct vzdump_volume vzdump__read_volume(const json_t *request)
{
    return (struct vzdump_volume){.mount_point = json_string_value(json_object_get(request, "part")),
                                  .inner = json_object_get(request, "inner_parts"),
                                  .bytes_max = json_integer_value(json_object_get(request, "bytes_max"))};
}

/* The directory on which another volume is mounted belongs to both. */
static bool belongs(const struct vzdump_volume *volume, const char *path)
{
    for (size_t i = 0; i < json_array_size(volume->inner); i++) {
        const char *inner = json_string_value(json_array_get(volume->inner, i));
        if (inner != NULL && vzdump__is_within(path, inner) && !str_eq(path, inner)) {
            return false;
        }
    }
    return vzdump__is_within(path, volume->mount_point) && !str_eq(path, VZDUMP_CONFIG) &&
           !str_eq(path, VZDUMP_FIREWALL);
}

/* The caller frees the result. */
static char *name_in_volume(const struct vzdump_volume *volume, const char *path)
{
    const char *rest = path + strlen(volume->mount_point);
    return xasprintf("rootfs%s%s", *rest != '\0' && *rest != '/' ? "/" : "", rest);
}

static int adopt_link(const struct vzdump_volume *volume, struct archive_entry *entry, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    if (helper__entry_path(archive_entry_hardlink(entry), path, sizeof path, err) == NULL) {
        return (int)err->code;
    }
    if (!belongs(volume, path)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has a link to a file outside its volume: \"%.200s\"",
                         path);
    }
    char *name = name_in_volume(volume, path);
    archive_entry_set_hardlink(entry, name);
    free(name);
    return STATUS_OK;
}

int vzdump__adopt_entry(struct vzdump_volume *volume, struct archive_entry *entry, bool *taken, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    const bool is_link = archive_entry_hardlink(entry) != NULL;
    if (helper__entry_path(archive_entry_pathname(entry), path, sizeof path, err) == NULL) {
        return (int)err->code;
    }
    *taken = belongs(volume, path);
    if (!*taken) {
        return STATUS_OK;
    }
    if (str_eq(path, volume->mount_point) && (is_link || archive_entry_filetype(entry) != AE_IFDIR)) {
        /* The host would follow a symbolic link in the place of "rootfs". */
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's mount point \"/%.200s\" is not a directory", path);
    }
    if (vzdump__count(entry, &volume->bytes, err) != STATUS_OK ||
        (is_link && adopt_link(volume, entry, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (volume->bytes_max > 0 && volume->bytes > volume->bytes_max) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                         "The files of \"/%.200s\" do not fit into the size of their volume, %lld MiB",
                         volume->mount_point, (long long)(volume->bytes_max / MIB));
    }
    char *name = name_in_volume(volume, path);
    archive_entry_set_pathname(entry, name);
    free(name);
    archive_entry_set_uname(entry, NULL);
    archive_entry_set_gname(entry, NULL);
    (void)vzdump__resolve_acl(entry); /* the inspection of the backup has reported the loss */
    helper__adopt_lists(entry, &(struct id_ranges){0});
    return STATUS_OK;
}
