/* What logical volumes and datasets take from their pool. That can be far more than their files: a logical volume keeps
 * the blocks of deleted files or its whole size, and a dataset its reservation. Any thread. */
#include "sizes.h"

#include "layout.h"
#include "lvm.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/tools.h"
#include "zfs.h"

#include <dirent.h>
#include <string.h>

enum { LIST_MS = 30 * 1000 };

/* Converts the two numbers after a device's name. The second may be empty. */
typedef int64_t size_reader(const char *first, const char *second);

/* Returns an object with the bytes of each device. The program prints one line for each, with tabs. */
static json_t *list_devices(const char *const argv[], size_reader *read_size, struct error *err)
{
    AUTO(buf_free) struct buf text = {0};
    if (tool__run_for(argv, NULL, &text, LIST_MS, err) != STATUS_OK) {
        return NULL;
    }
    json_t *devices = json_object();
    char *lines = text.data;
    for (char *line; (line = strsep(&lines, "\n")) != NULL;) {
        const char *name = strsep(&line, "\t"), *first = strsep(&line, "\t");
        if (line != NULL) {
            json_object_set_new(devices, name + strspn(name, " "), json_integer(read_size(first, line)));
        }
    }
    return devices;
}

static void report_kind(const struct pool *pool, size_t kind, const json_t *devices,
                        const struct size_receiver *receiver)
{
    const bool clones = pool->driver->clones == NULL || pool->driver->clones(pool);
    const bool shared = clones && kind >= COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    AUTO(free_memory) char *folder = xasprintf("%s/%s", pool->folder, volumes__folder(kind));
    DIR *directory = opendir(folder);
    if (directory == NULL) {
        return; /* its volumes have no size */
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        AUTO(free_memory) char *path = xasprintf("%s/%s", folder, entry->d_name);
        AUTO(own_mount__free) struct own_mount mount = {0};
        if (entry->d_name[0] == '.' || entry->d_type == DT_LNK ||
            own_mount__read(path, &mount, ERROR_IGNORED) != STATUS_OK) {
            continue;
        }
        const json_t *bytes = json_object_get(devices, mount.device);
        if (bytes != NULL) {
            receiver->take(receiver->ud, kind, entry->d_name, json_integer_value(bytes), shared);
        }
    }
    closedir(directory);
}

static int report_devices(const struct pool *pool, const char *const argv[], size_reader *read_size,
                          const struct size_receiver *receiver, struct error *err)
{
    json_t *devices = list_devices(argv, read_size, err);
    if (devices == NULL) {
        return (int)err->code;
    }
    for (size_t kind = 0; kind < VOLUME_FOLDERS; kind++) {
        report_kind(pool, kind, devices, receiver);
    }
    json_decref(devices);
    return STATUS_OK;
}

/* A thin volume that is not active has no percentage. */
static int64_t read_thin_size(const char *size, const char *percent)
{
    return percent[0] != '\0' ? (int64_t)(strtod(size, NULL) * strtod(percent, NULL) / 100) : -1;
}

static int64_t read_sum(const char *first, const char *second)
{
    return strtoll(first, NULL, 10) + strtoll(second, NULL, 10);
}

int lvm__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err)
{
    const char *const argv[] = {"lvs",
                                "--noheadings",
                                "--nosuffix",
                                "--units",
                                "b",
                                "--separator",
                                "\t",
                                "-o",
                                "lv_path,lv_size,data_percent",
                                lvm__group(pool->host, pool->spec),
                                NULL};
    return report_devices(pool, argv, lvm__thin_pool(pool->spec) != NULL ? read_thin_size : read_sum, receiver, err);
}

int zfs__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err)
{
    AUTO(free_memory) char *own = zfs__own(pool->host, pool->spec);
    const char *const argv[] = {"zfs", "list", "-Hpr", "-o", "name,referenced,usedbyrefreservation", own, NULL};
    return report_devices(pool, argv, read_sum, receiver, err);
}
