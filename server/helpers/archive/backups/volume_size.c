/* Estimates the disk space that a volume needs when it is restored. */
#include "backup_format.h"
#include "server/model/machines/machine_files.h"
#include "server/model/storage/raw_image_usage.h"
#include <fts.h>
#include <sys/stat.h>
#include <sys/xattr.h>

/* Files that cannot be read are left out, because they may have been deleted meanwhile. */
static int add_up_blocks(void *ud, json_t *out, struct error *err)
{
    char *const roots[] = {".", NULL};
    (void)lgetxattr("rootfs/" MACHINE_DISK_NAME, RAW_IMAGE_USAGE_ATTRIBUTE, NULL, 0); /* counts a raw RBD image */
    FTS *tree = fts_open(roots, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    if (tree == NULL) {
        return error_set(err, STATUS_INTERNAL, "Failed to measure the volume");
    }
    int64_t bytes = 0;
    for (const FTSENT *file = fts_read(tree); file != NULL; file = fts_read(tree)) {
        const bool is_shared = file->fts_info == FTS_F && file->fts_statp->st_nlink > 1;
        if (file->fts_info == FTS_F || file->fts_info == FTS_D) {
            bytes += file->fts_statp->st_blocks * S_BLKSIZE / (is_shared ? (int64_t)file->fts_statp->st_nlink : 1);
        }
    }
    fts_close(tree);
    json_object_set_new(out, BACKUP_DATA_BYTES, json_integer(bytes));
    return STATUS_OK;
}

static int measure_volume(const char *path, int64_t size, json_t *index, struct error *err)
{
    struct confined volume;
    if (helper__open_volume(path, size, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = helper__query_confined(&volume, add_up_blocks, NULL, index, err);
    helper__close_volume(&volume);
    return status;
}

int helper__measure_volumes(const json_t *volumes, int64_t size, json_t *index, struct error *err)
{
    int64_t whole = 0, own = 0, previous = 0;
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        if (measure_volume(helper__text(json_array_get(volumes, i), "volume"), size, index, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int64_t bytes = helper__number(index, BACKUP_DATA_BYTES, 0);
        whole += previous;
        own += previous > bytes ? previous - bytes : 0;
        previous = bytes;
    }
    if (whole > 0) {
        json_object_set_new(index, BACKUP_SNAPSHOT_BYTES, json_integer(whole));
        json_object_set_new(index, BACKUP_SNAPSHOT_OWN_BYTES, json_integer(own));
    }
    return STATUS_OK;
}
