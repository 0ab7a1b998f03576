/* See emptiness.h. Directories do not count as contents, because mount points and lost+found survive the deletion of
 * all files. */
#include "emptiness.h"

#include "proto/core/core.h"
#include "server/model/machines/machine_files.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    OPEN_FLAGS = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOATIME | O_CLOEXEC,
    DEPTH_MAX = 64, /* each level holds a descriptor; a deeper tree counts as contents */
    BLOCK_BYTES = 64 << 10,
};

static enum contents examine_directory(int parent, const char *name, unsigned depth);

static enum contents examine_entry(int parent, const struct dirent *entry, unsigned depth)
{
    if (str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..")) {
        return CONTENTS_EMPTY;
    }
    if ((entry->d_type != DT_DIR && entry->d_type != DT_UNKNOWN) || depth == DEPTH_MAX) {
        return CONTENTS_PRESENT;
    }
    return examine_directory(parent, entry->d_name, depth + 1);
}

static enum contents examine_directory(int parent, const char *name, unsigned depth)
{
    const int fd = openat(parent, name, OPEN_FLAGS | O_DIRECTORY);
    if (fd < 0) {
        return depth > 0 && (errno == ENOTDIR || errno == ELOOP) ? CONTENTS_PRESENT : CONTENTS_UNKNOWN;
    }
    DIR *directory = fdopendir(fd);
    if (directory == NULL) {
        core_oom();
    }
    enum contents result = CONTENTS_EMPTY;
    while (result != CONTENTS_PRESENT) {
        errno = 0;
        const struct dirent *entry = readdir(directory);
        if (entry == NULL) {
            result = errno != 0 ? CONTENTS_UNKNOWN : result;
            break;
        }
        const enum contents found = examine_entry(fd, entry, depth);
        result = found != CONTENTS_EMPTY ? found : result;
    }
    closedir(directory);
    return result;
}

static enum contents examine_data(int disk, char *block)
{
    for (off_t at = 0;;) {
        at = lseek(disk, at, SEEK_DATA);
        if (at < 0) {
            return errno == ENXIO ? CONTENTS_EMPTY : CONTENTS_UNKNOWN;
        }
        const ssize_t size = pread(disk, block, BLOCK_BYTES, at);
        if (size <= 0) {
            return size == 0 ? CONTENTS_EMPTY : CONTENTS_UNKNOWN;
        }
        if (block[0] != 0 || memcmp(block, block + 1, (size_t)size - 1) != 0) {
            return CONTENTS_PRESENT;
        }
        at += size;
    }
}

static enum contents examine_disk(const char *path)
{
    const int disk = open(path, OPEN_FLAGS);
    if (disk < 0) {
        return CONTENTS_UNKNOWN;
    }
    char *block = xmalloc(BLOCK_BYTES);
    const enum contents result = examine_data(disk, block);
    free(block);
    close(disk);
    return result;
}

enum contents emptiness__examine(const char *folder, bool has_disk)
{
    char *path = xasprintf("%s/rootfs%s", folder, has_disk ? "/" MACHINE_DISK_NAME : "");
    const enum contents result = has_disk ? examine_disk(path) : examine_directory(AT_FDCWD, path, 0);
    free(path);
    return result;
}
