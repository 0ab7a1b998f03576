/* Finds the file systems to freeze. One on a loop device cannot be flushed once the one with its file is frozen, so the
 * order follows the first mount of each, whatever bind mounts come later. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { FDINFO_BYTES_MAX = 4096 };

struct mount_line {
    long id;
    dev_t device;
    char *path;
    const char *type, *source, *options; /* the last are those of the file system, not of the mount */
};

static bool is_octal(char c)
{
    return c >= '0' && c <= '7';
}

static void unescape(char *text)
{
    char *to = text;
    for (const char *from = text; *from != '\0'; from++, to++) {
        *to = *from;
        if (from[0] == '\\' && is_octal(from[1]) && is_octal(from[2]) && is_octal(from[3])) {
            *to = (char)((from[1] - '0') << 6 | (from[2] - '0') << 3 | (from[3] - '0'));
            from += 3;
        }
    }
    *to = '\0';
}

/* Reads a line of /proc/self/mountinfo, and points into it. */
static bool read_line(char *line, struct mount_line *out)
{
    char *rest = strstr(line, " - ");
    if (rest == NULL) {
        return false;
    }
    *rest = '\0';
    rest += strlen(" - ");
    out->type = strsep(&rest, " ");
    out->source = strsep(&rest, " ");
    out->options = strsep(&rest, "\n");
    out->id = strtol(strsep(&line, " "), NULL, 10);
    strsep(&line, " "); /* the parent */
    char *numbers = strsep(&line, " ");
    strsep(&line, " "); /* the mount's root in the file system */
    out->path = strsep(&line, " ");
    if (out->path == NULL || out->options == NULL) {
        return false;
    }
    const unsigned long major = strtoul(strsep(&numbers, ":"), NULL, 10);
    out->device = makedev(major, numbers != NULL ? strtoul(numbers, NULL, 10) : 0);
    unescape(out->path);
    return true;
}

/* btrfs, bcachefs and ZFS have device numbers of their own, like the file systems without a disk. */
static bool is_writable_disk(const struct mount_line *mount)
{
    return str_prefix(mount->options, "rw") && (major(mount->device) != 0 || str_eq(mount->type, "btrfs") ||
                                                str_eq(mount->type, "bcachefs") || str_eq(mount->type, "zfs"));
}

/* Kernels before Linux 3.15 do not say. */
static bool is_in_mount(int fd, long id)
{
    struct buf text = {0};
    char *path = xasprintf("/proc/self/fdinfo/%d", fd);
    file_read(path, FDINFO_BYTES_MAX, &text, ERROR_IGNORED);
    const char *field = text.data != NULL ? strstr(text.data, "mnt_id:") : NULL;
    const bool same = field == NULL || strtol(field + strlen("mnt_id:"), NULL, 10) == id;
    buf_free(&text);
    free(path);
    return same;
}

static struct file_system *find_or_add(struct file_systems *list, dev_t device)
{
    for (size_t i = 0; i < list->count; i++) {
        if (list->items[i].device == device) {
            return &list->items[i];
        }
    }
    list->items = xrealloc(list->items, (list->count + 1) * sizeof *list->items);
    list->items[list->count] = (struct file_system){.device = device, .fd = -1};
    return &list->items[list->count++];
}

/* The mount may be that of a single file, or lie below another one. */
static int add_mount(struct file_systems *list, const struct mount_line *mount, struct error *err)
{
    struct file_system *one = find_or_add(list, mount->device);
    if (one->fd >= 0) {
        return STATUS_OK;
    }
    const int fd = open(mount->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 && errno != ENOENT && errno != ENOTDIR && errno != EACCES) {
        return error_errno(err, errno, "Failed to open %.200s", mount->path);
    }
    if (fd >= 0 && is_in_mount(fd, mount->id)) {
        one->fd = fd;
        one->path = xstrdup(mount->path);
    } else if (fd >= 0) {
        close(fd);
    }
    return STATUS_OK;
}

int file_systems__open(struct file_systems *out, struct error *err)
{
    *out = (struct file_systems){0};
    FILE *mounts = fopen("/proc/self/mountinfo", "re");
    if (mounts == NULL) {
        return error_errno(err, errno, "Failed to read /proc/self/mountinfo");
    }
    char *line = NULL;
    size_t capacity = 0;
    int status = STATUS_OK;
    while (status == STATUS_OK && getline(&line, &capacity, mounts) > 0) {
        struct mount_line mount;
        if (read_line(line, &mount) && is_writable_disk(&mount)) {
            status = add_mount(out, &mount, err);
        }
    }
    free(line);
    fclose(mounts);
    return status;
}
