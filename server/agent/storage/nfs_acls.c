/* See nfs_acls.h. The attribute has the XDR form of RFC 7530, section 6.2.1. */
#include "nfs_acls.h"

#include "proto/core/cleanup.h"
#include "server/helpers/common/file_locks.h"
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/vfs.h>
#include <sys/xattr.h>

#define ATTRIBUTE "system.nfs4_acl"

enum { NUMBER_BYTES = 4, ENTRY_BYTES_MIN = 4 * NUMBER_BYTES, FLAG_IS_GROUP = 0x40 };

struct entry {
    uint32_t type, is_group, name_length;
    const uint8_t *name;
};

static uint32_t number_at(const uint8_t *data, size_t index)
{
    data += index * NUMBER_BYTES;
    return (uint32_t)data[0] << 24 | (uint32_t)data[1] << 16 | (uint32_t)data[2] << 8 | data[3];
}

/* Reads the entry at *offset, which has a type, flags, a mask and a padded name. Returns false at the end. */
static bool read_entry(struct nfs_acl acl, size_t *offset, struct entry *out)
{
    if (*offset + ENTRY_BYTES_MIN > acl.size) {
        return false;
    }
    const uint8_t *at = acl.data + *offset;
    *out = (struct entry){number_at(at, 0), number_at(at, 1) & FLAG_IS_GROUP, number_at(at, 3), at + ENTRY_BYTES_MIN};
    if (out->name_length > acl.size - *offset - ENTRY_BYTES_MIN) {
        return false;
    }
    *offset += ENTRY_BYTES_MIN + ((size_t)out->name_length + NUMBER_BYTES - 1) / NUMBER_BYTES * NUMBER_BYTES;
    return true;
}

static bool has_entry(struct nfs_acl acl, const struct entry *wanted)
{
    struct entry one;
    for (size_t offset = NUMBER_BYTES; read_entry(acl, &offset, &one);) {
        if (one.type == wanted->type && one.is_group == wanted->is_group && one.name_length == wanted->name_length &&
            memcmp(one.name, wanted->name, one.name_length) == 0) {
            return true;
        }
    }
    return false;
}

bool nfs_acl__adds_names(struct nfs_acl acl, struct nfs_acl top)
{
    struct entry one;
    for (size_t offset = NUMBER_BYTES; read_entry(acl, &offset, &one);) {
        const bool is_named = one.name_length > 0 && one.name[one.name_length - 1] != '@'; /* unlike OWNER@ */
        if (is_named && !has_entry(top, &one)) {
            return true;
        }
    }
    return false;
}

struct scan {
    uint8_t top[XATTR_SIZE_MAX], value[XATTR_SIZE_MAX];
    size_t top_size;
    char found[NAME_MAX + 1];
};

/* The copy that follows reports a file that cannot be read. */
static bool examine_file(void *ud, int directory, const char *name, unsigned char type)
{
    struct scan *scan = ud;
    char path[sizeof "/proc/self/fd/2147483647/" + NAME_MAX];
    if (directory == AT_FDCWD || type == DT_LNK) {
        return true;
    }
    snprintf(path, sizeof path, "/proc/self/fd/%d/%s", directory, name);
    const ssize_t size = lgetxattr(path, ATTRIBUTE, scan->value, sizeof scan->value);
    if (size <= 0 || !nfs_acl__adds_names((struct nfs_acl){scan->value, (size_t)size},
                                          (struct nfs_acl){scan->top, scan->top_size})) {
        return true;
    }
    snprintf(scan->found, sizeof scan->found, "%s", name);
    return false;
}

int nfs_acls__check_copy(const char *path, struct error *err)
{
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", path);
    struct statfs file_system;
    if (statfs(root, &file_system) < 0 || file_system.f_type != NFS_SUPER_MAGIC) {
        return STATUS_OK;
    }
    AUTO(free_memory) struct scan *scan = xcalloc(1, sizeof *scan);
    const ssize_t size = getxattr(root, ATTRIBUTE, scan->top, sizeof scan->top);
    if (size < 0) { /* the server has no ACLs */
        return STATUS_OK;
    }
    scan->top_size = (size_t)size;
    (void)file_tree_visit(AT_FDCWD, root, examine_file, scan); /* it ends early at the first one */
    if (*scan->found == '\0') {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "A copy would lose the NFSv4 ACL of the volume's file \"%s\"; remove such ACLs on the NFS server, "
                     "or export and import the volume, which leaves them out",
                     scan->found);
}
