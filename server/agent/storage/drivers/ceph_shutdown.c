/* See ceph_shutdown.h. */
#include "ceph_shutdown.h"

#include "ceph.h"
#include "layout.h"
#include "path_lock.h"
#include "share.h"
#include <dirent.h>
#include <stdlib.h>

static void leave_volume(const char *path)
{
    struct path_lock own;
    struct ceph_disk disk = {0};
    struct error err = ERROR_INIT;
    path_lock__take(&own, path);
    if (driver__holds_lock(path) && ceph__is_mounted(path) &&
        (ceph__read_mark(path, &disk, &err) != STATUS_OK || ceph__find_mounted_device(path, &disk, &err) != STATUS_OK ||
         ceph__end_mount(path, &err) != STATUS_OK ||
         ceph__unmap_device(&disk.image, disk.mount.device, &err) != STATUS_OK)) {
        log_warn("ceph.shutdown", "path=%s error=\"%s\"", path, err.text);
    }
    path_lock__release(&own);
    own_mount__free(&disk.mount);
}

static void leave_volumes(const char *directory)
{
    for (size_t kind = 0; kind < VOLUME_FOLDERS; kind++) {
        char *parent = xasprintf("%s/%s", directory, volumes__folder(kind));
        DIR *volumes = opendir(parent);
        for (const struct dirent *entry = NULL; volumes != NULL && (entry = readdir(volumes)) != NULL;) {
            char *path = xasprintf("%s/%s", parent, entry->d_name);
            if (entry->d_type == DT_DIR && !str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
                leave_volume(path);
            }
            free(path);
        }
        if (volumes != NULL) {
            closedir(volumes);
        }
        free(parent);
    }
}

void ceph_shutdown_pools(const char *state_dir)
{
    char *parent = xasprintf("%s/storage-pools", state_dir);
    DIR *pools = opendir(parent);
    for (const struct dirent *entry = NULL; pools != NULL && (entry = readdir(pools)) != NULL;) {
        char *directory = xasprintf("%s/%s", parent, entry->d_name);
        if (host__name_ok(entry->d_name)) {
            (driver__is_concurrent_pool(directory) ? share__shut_down : leave_volumes)(directory);
        }
        free(directory);
    }
    if (pools != NULL) {
        closedir(pools);
    }
    free(parent);
}
