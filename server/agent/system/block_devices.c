/* Finds the block devices that hold a file; see block_devices.h. */
#include "block_devices.h"

#include "sysfs.h"
#include "tools.h"
#include <fcntl.h>
#include <glob.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { ZPOOL_MS_MAX = 5 * 60 * 1000 };

enum { MOUNTS_BYTES_MAX = 16 << 20, NUMBER_BYTES_MAX = 64 };
enum { PAGE_HEADER_BYTES = 4, PAGE_BYTES_MAX = 4096 }; /* of SCSI's vital product data */

struct mount_source {
    char type[32], name[256];
};

static bool find_mount_source(const char *path, struct mount_source *out)
{
    struct statx at;
    struct buf text = {0};
    char *rest = NULL;
    bool found = false;
    if (statx(AT_FDCWD, path, 0, STATX_MNT_ID, &at) < 0 ||
        file_read("/proc/self/mountinfo", MOUNTS_BYTES_MAX, &text, ERROR_IGNORED) || !text.data) {
        buf_free(&text);
        return false;
    }
    for (char *line = strtok_r(text.data, "\n", &rest); line && !found; line = strtok_r(NULL, "\n", &rest)) {
        const char *dash = strstr(line, " - ");
        found = strtoull(line, NULL, 10) == at.stx_mnt_id && dash &&
                sscanf(dash, " - %31s %255s", out->type, out->name) == 2;
    }
    buf_free(&text);
    return found;
}

static void add_once(json_t *blocks, const char *number)
{
    for (size_t i = 0; i < json_array_size(blocks); i++)
        if (str_eq(json_string_value(json_array_get(blocks, i)), number))
            return;
    json_array_append_new(blocks, json_string(number));
}

/* `directory` is the sysfs directory of a disk or of one of its partitions. */
static void add_whole_disk(json_t *blocks, const char *directory)
{
    char *partition = xasprintf("%s/partition", directory);
    char *file = xasprintf("%s/%sdev", directory, access(partition, F_OK) == 0 ? "../" : "");
    struct buf text = {0};
    if (file_read(file, NUMBER_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data) {
        text.data[strcspn(text.data, "\n")] = 0;
        add_once(blocks, text.data);
    }
    buf_free(&text);
    free(file);
    free(partition);
}

static void add_device(json_t *blocks, dev_t device)
{
    char *directory = xasprintf("/sys/dev/block/%u:%u", major(device), minor(device));
    add_whole_disk(blocks, directory);
    free(directory);
}

/* Adds the other devices of the btrfs file system that `device` belongs to. */
static void add_btrfs_devices(json_t *blocks, dev_t device)
{
    char *link = xasprintf("/sys/dev/block/%u:%u", major(device), minor(device)), *directory = realpath(link, NULL);
    char *pattern = xasprintf("/sys/fs/btrfs/*/devices/%s", strrchr(directory ? directory : link, '/') + 1);
    glob_t own = {0}, all = {0};
    if (glob(pattern, 0, NULL, &own) == 0) {
        char *siblings = xasprintf("%.*s/*", (int)(strrchr(own.gl_pathv[0], '/') - own.gl_pathv[0]), own.gl_pathv[0]);
        if (glob(siblings, 0, NULL, &all) == 0)
            for (size_t i = 0; i < all.gl_pathc; i++)
                add_whole_disk(blocks, all.gl_pathv[i]);
        free(siblings);
    }
    globfree(&own);
    globfree(&all);
    free(pattern);
    free(directory);
    free(link);
}

/* Adds the devices of `path` unless it is on ZFS. */
static void add_path(json_t *blocks, const char *path)
{
    struct mount_source source;
    struct stat st;
    if (stat(path, &st) < 0)
        return;
    dev_t device = S_ISBLK(st.st_mode) ? st.st_rdev : st.st_dev;
    if (major(device) != 0) {
        add_device(blocks, device);
        return;
    }
    if (!find_mount_source(path, &source) || source.name[0] != '/' || stat(source.name, &st) < 0 ||
        !S_ISBLK(st.st_mode))
        return;
    add_device(blocks, st.st_rdev);
    if (str_eq(source.type, "btrfs"))
        add_btrfs_devices(blocks, st.st_rdev);
}

/* Adds the devices of the pool that `dataset` is in. A pool can also consist of files. */
static void add_zfs_pool(json_t *blocks, const char *dataset)
{
    char *pool = xasprintf("%.*s", (int)strcspn(dataset, "/@"), dataset), *rest = NULL;
    struct buf text = {0};
    if (tool__run_for((const char *const[]){"zpool", "list", "-vHPL", pool, NULL}, NULL, &text, ZPOOL_MS_MAX,
                      ERROR_IGNORED) == STATUS_OK &&
        text.data)
        for (char *field = strtok_r(text.data, "\t\n", &rest); field; field = strtok_r(NULL, "\t\n", &rest))
            if (field[0] == '/')
                add_path(blocks, field);
    buf_free(&text);
    free(pool);
}

json_t *block_devices_of(const char *path)
{
    json_t *blocks = json_array();
    struct mount_source source;
    add_path(blocks, path);
    if (json_array_size(blocks) == 0 && find_mount_source(path, &source) && str_eq(source.type, "zfs"))
        add_zfs_pool(blocks, source.name);
    return blocks;
}

char *block_devices_serial(const char *root, const char *disk)
{
    struct buf page = {0};
    char *path = xasprintf("%s/sys/class/block/%s/device/vpd_pg80", root, disk), *text = NULL;
    if (file_read(path, PAGE_BYTES_MAX, &page, ERROR_IGNORED) == STATUS_OK && page.len > PAGE_HEADER_BYTES) {
        text = xstrdup(page.data + PAGE_HEADER_BYTES);
    } else if (sysfs_exists(root, "/sys/class/block/%s/device/serial", disk)) {
        text = sysfs_text(root, "/sys/class/block/%s/device/serial", disk);
    } else if (sysfs_exists(root, "/sys/class/block/%s/serial", disk)) {
        text = sysfs_text(root, "/sys/class/block/%s/serial", disk);
    } else { /* such as a disk on USB */
        char *number = sysfs_text(root, "/sys/class/block/%s/dev", disk);
        char *facts = sysfs_text(root, "/run/udev/data/b%s", number), *line = strstr(facts, "E:ID_SERIAL_SHORT=");
        text = xstrdup(line != NULL ? strchr(line, '=') + 1 : "");
        free(facts);
        free(number);
    }
    const char *begin = text + strspn(text, " ");
    size_t length = strcspn(begin, "\n");
    while (length > 0 && begin[length - 1] == ' ') {
        length--;
    }
    char *serial = xasprintf("%.*s", (int)length, begin);
    free(text);
    free(path);
    buf_free(&page);
    return serial;
}
