/* What QEMU needs to open a raw image (raw_images.h). A guest may take over its QEMU, so each image has a Ceph user of
 * its own, with the image's name. Any thread; blocks on the network. */
#include "ceph.h"
#include "proto/core/json_text.h"
#include "raw_images.h"
#include "server/helpers/machine/raw_image.h"
#include <glob.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define READ_ONLY "r class-read" /* `rx` would include the methods that write */

enum {
    ANCESTORS_MAX = 64,    /* more than ceph_clone.c leaves */
    OSD_PORT_FIRST = 6800, /* Ceph's default for ms_bind_port_min, */
    OSD_PORT_LAST = 7568,  /* and its highest one for ms_bind_port_max */
    UNPRIVILEGED_PORT_FIRST = 1024,
};

bool raw_image__has_qemu_module(void)
{
    glob_t found = {0};
    struct stat st;
    const bool exists = glob("/usr/{,local/}lib*/{,*/}qemu/block-rbd.so", GLOB_BRACE, NULL, &found) == 0 &&
                        stat(found.gl_pathv[0], &st) == 0 && S_ISREG(st.st_mode);
    globfree(&found);
    return exists;
}

/* ---- the user ---- */

int ceph__check_objects(const struct ceph_image *raw, const json_t *info, struct error *err)
{
    return raw_image_owns_objects(json_text(info, "id"), json_text(info, "block_name_prefix"))
               ? STATUS_OK
               : error_set(err, STATUS_DATA_LOSS, "The header of image %s, or of an ancestor, names foreign objects",
                           raw->path);
}

static int allow_image(const struct ceph_image *raw, const json_t *info, const char *access, struct buf *caps,
                       struct error *err)
{
    const char *id = json_text(info, "id"), *prefix = json_text(info, "block_name_prefix");
    const char *data_pool = *json_text(info, "data_pool") != '\0' ? json_text(info, "data_pool") : raw->pool;
    if (ceph__check_objects(raw, info, err) != STATUS_OK) {
        return (int)err->code;
    }
    buf_printf(caps, ", allow %s pool=\"%s\" object_prefix rbd_header.%s, allow %s pool=\"%s\" object_prefix %s.",
               access, raw->pool, id, access, data_pool, prefix);
    return STATUS_OK;
}

/* An ancestor is found by its ID, because it is renamed when its volume is deleted. */
static int allow_with_ancestors(const struct ceph_image *raw, json_t *info, struct buf *caps, struct error *err)
{
    int status = allow_image(raw, info, "rwx", caps, err);
    json_incref(info);
    for (int count = 0; status == STATUS_OK && json_object_get(info, "parent") != NULL; count++) {
        const char *id = json_text(json_object_get(info, "parent"), "id");
        json_t *parent =
            count < ANCESTORS_MAX ? QUERY(raw, "rbd", err, "info", "--pool", raw->pool, "--image-id", id) : NULL;
        if (count == ANCESTORS_MAX) {
            error_set(err, STATUS_FAILED_PRECONDITION, "Image %s has more than %d ancestors", raw->path, count);
        }
        status = parent != NULL ? allow_image(raw, parent, READ_ONLY, caps, err) : (int)err->code;
        json_decref(info);
        info = parent;
    }
    json_decref(info);
    return status;
}

static int create_user(const struct ceph_image *raw, const char *entity, json_t *info, struct buf *key,
                       struct error *err)
{
    static const char monitor_caps[] = "profile simple-rados-client"; /* `profile rbd` could blocklist others */
    struct buf caps = {0};
    buf_printf(&caps,
               "allow " READ_ONLY " pool=\"%1$s\" object_prefix rbd_id.%2$s, "
               "allow class rbd dir_get_name pool=\"%1$s\" object_prefix rbd_directory, "
               "allow class rbd metadata_list pool=\"%1$s\" object_prefix rbd_info",
               raw->pool, raw->name);
    int status = allow_with_ancestors(raw, info, &caps, err);
    if (status == STATUS_OK) {
        status = CEPH(raw, key, err, "auth", "get-or-create-key", entity, "mon", monitor_caps, "osd", caps.data);
    }
    buf_free(&caps);
    return status;
}

/* The permissions never change after the first use, because QEMU may since have altered the image's header. */
static int fetch_key(const struct ceph_image *raw, json_t *info, struct arena *arena, const char **key,
                     struct error *err)
{
    const char *entity = arena_printf(arena, "client.%s", raw->name);
    struct buf out = {0};
    int status = CEPH(raw, &out, ERROR_IGNORED, "auth", "get-key", entity);
    if (status != STATUS_OK) {
        buf_free(&out);
        status = create_user(raw, entity, info, &out, err);
    }
    *key = out.data != NULL ? arena_strndup(arena, out.data, strcspn(out.data, "\n")) : "";
    buf_free(&out);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to create the Ceph user %s", entity);
}

/* ---- addresses ---- */

/* `daemon` has a list of addresses, "HOST:PORT" or "[HOST]:PORT", in which that of the newer protocol comes first. */
static const char *address_of(const json_t *daemon, size_t index)
{
    const json_t *list = json_object_get(json_object_get(daemon, "public_addrs"), "addrvec");
    return json_text(json_array_get(list, index), "addr");
}

static int port_of(const char *address)
{
    const char *colon = strrchr(address, ':');
    int64_t port = 0;
    return colon != NULL && parse_i64(colon + 1, 1, UINT16_MAX, &port) == 0 ? (int)port : 0;
}

static int find_monitors(const struct ceph_image *at, struct arena *arena, struct raw_image_access *out,
                         struct error *err)
{
    json_t *map = QUERY(at, "ceph", err, "mon", "dump");
    if (map == NULL) {
        return (int)err->code;
    }
    const json_t *monitors = json_object_get(map, "mons");
    out->monitors = arena_alloc(arena, (json_array_size(monitors) + 1) * sizeof *out->monitors);
    for (size_t i = 0; i < json_array_size(monitors); i++) {
        const char *address = address_of(json_array_get(monitors, i), 0), *host = address + (*address == '[');
        if (port_of(address) > 0) {
            out->monitors[out->monitor_count++] = (struct raw_image_monitor){
                arena_strndup(arena, host, strcspn(host, *address == '[' ? "]" : ":")), port_of(address)};
        }
    }
    json_decref(map);
    return out->monitor_count > 0 ? STATUS_OK : error_set(err, STATUS_INTERNAL, "Ceph reports no monitor's address");
}

/* An OSD takes another port when it restarts. A range other than the default may be set only in its own file. */
static int find_osd_ports(const struct ceph_image *at, struct raw_image_access *out, struct error *err)
{
    json_t *map = QUERY(at, "ceph", err, "osd", "dump");
    if (map == NULL) {
        return (int)err->code;
    }
    const json_t *osds = json_object_get(map, "osds");
    bool is_default = true;
    for (size_t i = 0; i < json_array_size(osds); i++) {
        const int port = port_of(address_of(json_array_get(osds, i), 0));
        is_default = is_default && (port == 0 || (port >= OSD_PORT_FIRST && port <= OSD_PORT_LAST));
    }
    out->first_osd_port = is_default ? OSD_PORT_FIRST : UNPRIVILEGED_PORT_FIRST;
    out->last_osd_port = is_default ? OSD_PORT_LAST : UINT16_MAX;
    json_decref(map);
    return STATUS_OK;
}

/* ---- the image ---- */

/* Completes a growth that a crash has interrupted. */
static int follow_size(const char *volume, const struct ceph_image *raw, const json_t *info, struct arena *arena,
                       struct error *err)
{
    struct stat st;
    if (lstat(arena_printf(arena, "%s/" VOLUME_DISK, volume), &st) < 0 ||
        st.st_size <= json_integer_value(json_object_get(info, "size"))) {
        return STATUS_OK;
    }
    return RBD(raw, NULL, err, "resize", "--no-progress", "--size", arena_printf(arena, "%lldB", (long long)st.st_size),
               raw->path);
}

int raw_image__grant(const char *volume, struct arena *arena, struct raw_image_access *out, struct error *err)
{
    struct ceph_disk disk;
    if (ceph__read_raw_mark(volume, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct ceph_image raw = ceph__raw_of(&disk);
    *out = (struct raw_image_access){.pool = arena_strdup(arena, raw.pool), .image = arena_strdup(arena, raw.name)};
    out->user = out->image;
    json_t *info = QUERY(&raw, "rbd", err, "info", raw.path);
    const bool granted = info != NULL && ceph__check_objects(&raw, info, err) == STATUS_OK &&
                         follow_size(volume, &raw, info, arena, err) == STATUS_OK &&
                         fetch_key(&raw, info, arena, &out->key, err) == STATUS_OK &&
                         find_monitors(&raw, arena, out, err) == STATUS_OK &&
                         find_osd_ports(&raw, out, err) == STATUS_OK;
    json_decref(info);
    return granted ? STATUS_OK : (int)err->code;
}
