/* Maps the files of a volume to the entries of a backup, and the entries of an untrusted backup to files. */
#include "backup_format.h"
#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/entries.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_state_keys.h"
#include <endian.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>

enum {
    LIST_BYTES_MAX = 65536 /* the largest extended attribute */,
    LIST_HEAD_BYTES = 4,
    LIST_ENTRY_BYTES = 8,
    PERMISSIONS = 07777
};

static const char *const lists[] = {"system.posix_acl_access", "system.posix_acl_default"};

/* ACLs are stored as extended attributes, as in LXD, because tar restores those by default. */
static void store_acls(struct archive_entry *entry, const char *path)
{
    char value[LIST_BYTES_MAX];
    struct stat st;
    if (!archive_entry_acl_types(entry) || lstat(path, &st) < 0) {
        return;
    }
    archive_entry_acl_clear(entry);
    archive_entry_set_perm(entry, st.st_mode & PERMISSIONS); /* setting the ACL changed the permissions */
    for (size_t i = 0; i < countof(lists); i++) {
        ssize_t size = lgetxattr(path, lists[i], value, sizeof(value));
        if (size > 0) {
            archive_entry_xattr_add_entry(entry, lists[i], value, (size_t)size);
        }
    }
}

/* libarchive sets the ACL after all files exist, so that they do not inherit it. */
void helper__add_acl(struct archive_entry *entry, bool is_default, const void *acl, size_t size,
                     const struct id_ranges *owners)
{
    const int type = is_default ? ARCHIVE_ENTRY_ACL_TYPE_DEFAULT : ARCHIVE_ENTRY_ACL_TYPE_ACCESS;
    const unsigned char *value = acl;
    static const struct {
        uint16_t kernel;
        int tag;
        bool named;
    } tags[] = {{0x01, ARCHIVE_ENTRY_ACL_USER_OBJ, false},  {0x02, ARCHIVE_ENTRY_ACL_USER, true},
                {0x04, ARCHIVE_ENTRY_ACL_GROUP_OBJ, false}, {0x08, ARCHIVE_ENTRY_ACL_GROUP, true},
                {0x10, ARCHIVE_ENTRY_ACL_MASK, false},      {0x20, ARCHIVE_ENTRY_ACL_OTHER, false}};
    for (size_t at = LIST_HEAD_BYTES; at + LIST_ENTRY_BYTES <= size; at += LIST_ENTRY_BYTES) {
        uint16_t tag = (uint16_t)(value[at] | value[at + 1] << 8);
        uint32_t id = 0;
        memcpy(&id, value + at + 4, sizeof(id));
        id = le32toh(id);
        for (size_t i = 0; i < countof(tags); i++) {
            const int64_t inside =
                tags[i].named ? id_ranges_inside(owners, tags[i].tag == ARCHIVE_ENTRY_ACL_GROUP, id) : -1;
            /* -1 and UINT32_MAX are IDs outside the container */
            if (tags[i].kernel == tag && (!tags[i].named || (inside >= 0 && inside != UINT32_MAX))) {
                archive_entry_acl_add_entry(entry, type, value[at + 2] & 7, tags[i].tag, (int)inside, NULL);
            }
        }
    }
}

void helper__adopt_lists(struct archive_entry *entry, const struct id_ranges *owners)
{
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    archive_entry_xattr_reset(entry);
    while (archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK) {
        for (size_t i = 0; i < countof(lists); i++) {
            if (str_eq(name, lists[i])) {
                helper__add_acl(entry, i == 1, value, size, owners);
            }
        }
    }
}

bool helper__place_entry(struct archive_entry *entry, const struct backup_place *place)
{
    const char *path = archive_entry_pathname(entry) + 1; /* without the "." */
    if (place->machine &&
        (str_eq(path, "/rootfs") || str_eq(path, "/rootfs/" MACHINE_DISK_NAME) ||
         str_prefix(path, "/rootfs/" MACHINE_STATE_NAME))) { /* no import would use the guest's memory */
        return false;
    }
    const char *stored = place->machine && str_prefix(path, "/rootfs/") ? path + strlen("/rootfs") : path;
    char *inside = xasprintf("/%s%s", place->folder, path), *name = xasprintf("%s%s", place->prefix, stored);
    store_acls(entry, inside);
    archive_entry_set_pathname(entry, name);
    free(inside);
    free(name);
    return archive_entry_filetype(entry) != AE_IFSOCK; /* tar cannot store sockets; the listener creates them again */
}

/* Returns the part of the path after the prefix, or NULL if it has another prefix. */
static const char *strip_prefix(const char *path, const char *prefix)
{
    size_t len = strlen(prefix);
    if (!str_prefix(path, prefix) || (path[len] && path[len] != '/')) {
        return NULL;
    }
    return path + len + (path[len] == '/');
}

/* `path` is relative to the volume's directory in the archive. */
static bool is_restored(const struct backup_place *place, const char *path)
{
    if (place->machine) { /* the variables may be a link to a file that is named after the firmware */
        const char *extension = strrchr(path, '.');
        return (helper__belongs(path) && !helper__in_rootfs(path)) || str_prefix(path, TPM_STATE_PREFIX) ||
               str_eq(path, MACHINE_PENDING_TEMPLATES_NAME) || str_prefix(path, MACHINE_NVRAM_NAME) ||
               (str_eq(extension, ".fd") && strchr(path, '/') == NULL);
    }
    return *place->folder != '\0' || helper__belongs(path) || str_prefix(path, TPM_STATE_PREFIX);
}

/* Converts a name in the archive to a name in the volume. Sets *taken if it belongs to the volume. */
static int adopt_name(const char *name, const struct backup_place *place, char out[HELPER_PATH_BYTES_MAX], bool *taken,
                      struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    if (!helper__entry_path(name, path, sizeof(path), err)) {
        return (int)err->code;
    }
    if (place->machine && str_prefix(path, place->prefix) && str_eq(path + strlen(place->prefix), BACKUP_DISK)) {
        *taken = true;
        snprintf(out, HELPER_PATH_BYTES_MAX, "rootfs/" MACHINE_DISK_NAME);
        return STATUS_OK;
    }
    const char *rest = strip_prefix(path, place->prefix);
    *taken = rest && is_restored(place, rest);
    if (*taken && snprintf(out, HELPER_PATH_BYTES_MAX, "%s%s%s", place->folder, *place->folder && *rest ? "/" : "",
                           rest) >= HELPER_PATH_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has a path longer than %d bytes",
                         HELPER_PATH_BYTES_MAX);
    }
    return STATUS_OK;
}

/* Returns -1 if the volume's map lacks the ID. The files beside the root directory belong to the host's root. */
static int64_t adopt_id(const struct id_ranges *owners, bool group, int64_t id, bool root)
{
    int64_t inside = id_ranges_inside(owners, group, id);
    return inside < 0 && id == 0 && !root ? 0 : inside;
}

int helper__adopt_entry(struct archive_entry *entry, const struct backup_place *place, const struct id_ranges *owners,
                        bool *taken, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX], link[HELPER_PATH_BYTES_MAX];
    const char *target = archive_entry_hardlink(entry);
    bool inside = true;
    unsigned type = archive_entry_filetype(entry);
    if (adopt_name(archive_entry_pathname(entry), place, path, taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!*taken) {
        return STATUS_OK;
    }
    if (target && adopt_name(target, place, link, &inside, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target && (!inside || helper__in_rootfs(link) !=
                                  helper__in_rootfs(path))) { /* a hard link must not give a container its metadata */
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has a link to a file outside its volume: \"%.200s\"",
                         target);
    }
    *taken = target || type == AE_IFREG || type == AE_IFDIR || type == AE_IFLNK || type == AE_IFIFO ||
             type == AE_IFCHR || type == AE_IFBLK;
    if (str_prefix(path, TPM_STATE_PREFIX)) { /* swtpm opens these files on the host, and would follow links */
        *taken = !target && (type == AE_IFREG || type == AE_IFDIR);
    } else if (place->machine && helper__in_rootfs(path)) { /* otherwise it may be a snapshot that has this name */
        *taken = !target && type == AE_IFREG;
    }
    if (place->machine) {
        archive_entry_set_uid(entry, 0);
        archive_entry_set_gid(entry, 0);
    }
    archive_entry_set_uid(entry, adopt_id(owners, false, archive_entry_uid(entry), helper__in_rootfs(path)));
    archive_entry_set_gid(entry, adopt_id(owners, true, archive_entry_gid(entry), helper__in_rootfs(path)));
    helper__adopt_lists(entry, owners);
    archive_entry_set_uname(entry, NULL);
    archive_entry_set_gname(entry, NULL);
    archive_entry_set_pathname(entry, path);
    if (target) {
        archive_entry_set_hardlink(entry, link);
    }
    return STATUS_OK;
}
