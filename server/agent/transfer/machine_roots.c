/* See machine_roots.h. If the pool's driver clones, the image is converted once, and each machine is a clone whose disk
 * is then grown. */
#include "machine_roots.h"

#include "server/agent/images/images.h"
#include "server/agent/instance/instance.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/image_volumes.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "uploaded_disk.h"
#include <stdlib.h>
#include <unistd.h>

struct machine_root {
    struct host *host;
    const InstanceSpec *spec;
    const char *fingerprint;
    const struct uploaded_disk *upload; /* instead of an image */
    char *image, *rootfs;
    struct id_ranges ids;
};

static int fill_empty(void *ud, const char *folder, struct error *err)
{
    const struct machine_root *root = ud;
    if (empty_root__create(folder, &root->ids, 0755, err) != STATUS_OK ||
        idmap__record(root->host, folder, &root->ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disk__resize(folder, machine_volume__round(1), err); /* the volume's creation grows it */
}

static int convert_image(void *ud, const char *folder, struct error *err)
{
    const struct machine_root *root = ud;
    char *scratch = images__scratch_path(root->host);
    json_t *request = json_pack("{s:s, s:s, s:s, s:o, s:s, s:I}", "image", root->image, "rootfs", root->rootfs,
                                "target", folder, "ids", id_ranges_json(&root->ids), "scratch", scratch,
                                "disk_bytes_max", (json_int_t)machine_volume__round(volumes__root_size(root->spec)));
    const int status = host__helper(root->host, "unpack", request, HELPER_UNPACK_MS_MAX, NULL, err);
    unlink(scratch);
    free(scratch);
    if (status != STATUS_OK) {
        return status;
    }
    return idmap__record(root->host, folder, &root->ids, err);
}

static int measure_image(void *ud, int64_t *bytes, struct error *err)
{
    const struct machine_root *root = ud;
    struct host_image_info info;
    if (host_image_read_info(root->host, root->fingerprint, &info, err) != STATUS_OK) {
        return (int)err->code;
    }
    *bytes = info.disk_bytes;
    host_image_info_free(&info);
    return STATUS_OK;
}

static int find_converted(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct volume_content content = {.fill = convert_image, .ud = ud, .measure = measure_image};
    return image_volumes__get_machine(pool, ((const struct machine_root *)ud)->fingerprint, &content, path, err);
}

static int convert_upload(void *ud, const char *folder, struct error *err)
{
    const struct machine_root *root = ud;
    if (fill_empty(ud, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    return uploaded_disk__convert_root(root->host, root->upload, folder, err);
}

static int fill_root(struct machine_root *root, struct error *err)
{
    if (root->upload != NULL) { /* the root device has at least its size */
        const struct volume_content content = {.fill = convert_upload, .ud = root};
        return instances__make(root->host, root->spec, &content, err);
    }
    if (str_empty(root->fingerprint)) {
        const struct volume_content empty = {.fill = fill_empty, .ud = root, .empty_disk = true};
        return instances__make(root->host, root->spec, &empty, err);
    }
    if (images__paths(root->host, root->fingerprint, &root->image, &root->rootfs, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume_content content = {root->spec->unpacks_alone ? NULL : find_converted, convert_image, root,
                                           .measure = measure_image};
    return instances__make(root->host, root->spec, &content, err);
}

static int create_root(struct machine_root root, struct error *err)
{
    json_t *unused = json_object();
    idmap__new(root.host, root.spec, &root.ids, unused);
    json_decref(unused);
    const int status = fill_root(&root, err);
    id_ranges_free(&root.ids);
    free(root.image);
    free(root.rootfs);
    return status;
}

int machine_roots__create(struct host *host, const InstanceSpec *spec, const char *fingerprint, struct error *err)
{
    return create_root((struct machine_root){.host = host, .spec = spec, .fingerprint = fingerprint}, err);
}

int machine_roots__import(struct host *host, const InstanceSpec *spec, const struct uploaded_disk *source,
                          struct error *err)
{
    return create_root((struct machine_root){.host = host, .spec = spec, .upload = source}, err);
}
