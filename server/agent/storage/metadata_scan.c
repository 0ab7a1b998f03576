/* See metadata_scan.h. */
#include "metadata_scan.h"

#include "server/helpers/common/file_locks.h"
#include "server/model/storage/file_attributes.h"
#include "server/model/storage/file_flags.h"
#include "server/model/storage/omissions.h"
#include <fcntl.h>
#include <linux/limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

struct scan {
    unsigned missing; /* the wanted kinds that were not found yet */
    char names[XATTR_LIST_MAX];
};

static bool has_privileged_attribute(struct scan *scan, const char *path)
{
    const ssize_t length = listxattr(path, NULL, 0) > 0 ? listxattr(path, scan->names, sizeof scan->names) : 0;
    for (ssize_t at = 0; at < length; at += (ssize_t)strlen(scan->names + at) + 1) {
        if (attribute_is_privileged(scan->names + at)) {
            return true;
        }
    }
    return false;
}

/* The type is checked first, because an instance could replace the file by a device node. */
static bool has_flags(int file, const char *path)
{
    struct stat st;
    if (fstat(file, &st) < 0 || !(S_ISREG(st.st_mode) || S_ISDIR(st.st_mode))) {
        return false;
    }
    const int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    const unsigned flags = file_flags_get(fd);
    close(fd);
    return flags != 0;
}

/* The copy that follows reports a file that cannot be read. */
static bool examine_file(void *ud, int directory, const char *name, unsigned char type)
{
    struct scan *scan = ud;
    const int file = openat(directory, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (file < 0) {
        return true;
    }
    char path[sizeof "/proc/self/fd/2147483647"];
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    if ((scan->missing & OMITTED_ATTRIBUTES) != 0 && has_privileged_attribute(scan, path)) {
        scan->missing &= ~(unsigned)OMITTED_ATTRIBUTES;
    }
    if ((scan->missing & OMITTED_FLAGS) != 0 && has_flags(file, path)) {
        scan->missing &= ~(unsigned)OMITTED_FLAGS;
    }
    close(file);
    return scan->missing != 0;
}

unsigned metadata_scan__find(const char *path, unsigned wanted)
{
    struct scan *scan = xmalloc(sizeof *scan);
    char *root = xasprintf("%s/rootfs", path);
    scan->missing = wanted;
    (void)file_tree_visit(AT_FDCWD, root, examine_file, scan); /* it ends early when all was found */
    const unsigned found = wanted & ~scan->missing;
    free(root);
    free(scan);
    return found;
}
