/* The marker file that names a volume's RBD image; see ceph.h. Any thread. */
#include "ceph.h"
#include "disks.h"
#include "layout.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define RAW_WANTED "wanted" /* in place of the name of a raw image */

enum { MARK_BYTES_MAX = 4096 };

int ceph__read_mark(const char *volume, struct ceph_disk *out, struct error *err)
{
    enum { CLUSTER, USER, POOL, IMAGE, TYPE, OPTIONS, OWNER, UNUSED, RAW, LINES };
    char *path = xasprintf("%s/" CEPH_MARK, volume), *line[LINES] = {0};
    char *const names[] = {out->image.cluster, out->image.user, out->image.pool};
    struct buf text = {0};
    *out = (struct ceph_disk){0};
    int status = file_read(path, MARK_BYTES_MAX, &text, err);
    char *rest = status ? NULL : text.data;
    for (size_t i = 0; i < LINES && rest; i++)
        line[i] = strsep(&rest, "\n");
    if (!status && str_empty(line[TYPE]))
        status = error_set(err, STATUS_DATA_LOSS, "%s is damaged", path);
    if (!status) {
        for (size_t i = CLUSTER; i <= POOL; i++)
            snprintf(names[i], CEPH_NAME_BYTES, "%s", line[i]);
        ceph__name(&out->image, line[IMAGE]);
        snprintf(out->owner, sizeof(out->owner), "%s", line[OWNER] ? line[OWNER] : "");
        out->wants_raw = str_eq(line[RAW], RAW_WANTED);
        snprintf(out->raw, sizeof(out->raw), "%s", line[RAW] && !out->wants_raw ? line[RAW] : "");
        out->mount = (struct own_mount){NULL, xstrdup(line[TYPE]), xstrdup(line[OPTIONS] ? line[OPTIONS] : "")};
    }
    buf_free(&text);
    free(path);
    return status;
}

int ceph__update_mark(const char *volume, const struct ceph_disk *disk, struct error *err)
{
    const struct ceph_image *image = &disk->image;
    const char *raw = disk->wants_raw ? RAW_WANTED : disk->raw;
    char *path = xasprintf("%s/" CEPH_MARK, volume),
         *text = xasprintf("%s\n%s\n%s\n%s\n%s\n%s\n%s\nrecorded\n%s%s", image->cluster, image->user, image->pool,
                           image->name, disk->mount.type, disk->mount.options, disk->owner, raw, *raw ? "\n" : "");
    int status = file_write_atomic(path, text, strlen(text), 0600, err);
    free(path);
    free(text);
    return status;
}

int ceph__write_mark(const struct host *host, const char *volume, const struct ceph_disk *disk, struct error *err)
{
    struct ceph_disk owned = *disk;
    if (ceph__host(host, owned.owner, err))
        return (int)err->code;
    return ceph__update_mark(volume, &owned, err);
}

void ceph__name_new(struct ceph_disk *disk)
{
    char hex[17], name[32];
    random_hex(hex, 8);
    snprintf(name, sizeof(name), CEPH_MADE "%s", hex);
    ceph__name(&disk->image, name);
}

static int move_to_temporary(const struct pool *pool, const struct ceph_image *image, const struct ceph_disk *disk,
                             const char *folder, struct error *err)
{
    if (volumes__make_folders(pool->folder, err))
        return (int)err->code;
    if (mkdir(folder, 0700) < 0)
        return error_errno(err, errno, "Failed to create %s", folder);
    if (ceph__write_mark(pool->host, folder, disk, err))
        return (int)err->code;
    return RBD(image, NULL, err, "rename", image->path, disk->image.path);
}

int ceph__remove_later(const struct pool *pool, const struct ceph_image *image, struct error *err)
{
    struct ceph_disk disk = {.image = *image, .mount = {NULL, ceph__file_system(pool->spec), ""}};
    ceph__name_new(&disk);
    char *folder =
        xasprintf("%s/%s/" VOLUME_UNFINISHED "%s", pool->folder, volumes__folder(VOLUME_FOLDERS - 1), disk.image.name);
    int status = move_to_temporary(pool, image, &disk, folder, err);
    if (status)
        pool->drop_volume(pool->host, folder, ERROR_IGNORED);
    else
        status = pool->drop_volume(pool->host, folder, err);
    free(folder);
    return status;
}
