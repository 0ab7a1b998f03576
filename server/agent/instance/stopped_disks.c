/* See stopped_disks.h. This file describes the disks, and `covey-instance mount-disks` mounts them. */
#include "stopped_disks.h"

#include "file_helpers.h"
#include "proto/core/cleanup.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/disk_subpaths.h"
#include "server/agent/storage/volume_visits.h"
#include "server/agent/system/host_context.h"
#include "server/model/device_rules.h"
#include "server/model/devices/volume_source.h"
#include "server/model/syntax.h"
#include <errno.h>
#include <string.h>
#include <sys/stat.h>

struct visited_volume {
    struct volume_visit *visit;
    const VolumeSpec *spec;
    bool is_open;
};

struct stopped_disks {
    struct stopped_root root;
    struct arena arena;
    struct id_ranges ids; /* the map of the root's files, with which the file helper runs */
    struct visited_volume *volumes;
    size_t count;
};

/* ---- custom volumes ---- */

/* Several disks can mount parts of one volume. Returns NULL on failure. */
static struct visited_volume *visit_once(struct stopped_disks *disks, const VolumeSpec *spec, struct error *err)
{
    struct volume_visit *visit = NULL;
    for (size_t i = 0; i < disks->count; i++) {
        if (disks->volumes[i].is_open && str_eq(disks->volumes[i].spec->id, spec->id)) {
            return &disks->volumes[i];
        }
    }
    if (volume_visit_begin(disks->root.host, spec->id, &visit, err) != STATUS_OK) {
        return NULL;
    }
    disks->volumes = arena_grow(&disks->arena, disks->volumes, disks->count, sizeof *disks->volumes);
    disks->volumes[disks->count] = (struct visited_volume){.visit = visit, .spec = spec};
    return &disks->volumes[disks->count++];
}

static const char *volume_name(const struct device *device, struct arena *arena)
{
    const char *source = device_get(device, "source");
    return arena_printf(arena, "%.*s", (int)strcspn(source, "/"), source);
}

static bool is_read_only(const struct device *device)
{
    const char *options = device_get(device, "raw.mount.options");
    char option[64];
    bool read_only = false;
    for (const char *at = options != NULL ? options : ""; config__next_item(&at, option, sizeof option);) {
        read_only = str_eq(option, "ro") || (read_only && !str_eq(option, "rw"));
    }
    return read_only || devices__flag(device, "readonly", false);
}

/* Returns NULL on failure. */
static const struct visited_volume *open_volume(struct stopped_disks *disks, const struct device_view *view,
                                                const struct device *device, struct error *err)
{
    const Covey__Internal__V1__DeviceVolume *attached = disks__volume(view, device);
    const struct disk_admission *admission = disks->root.admission;
    if (attached == NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The volume is not on the instance's cluster member");
        return NULL;
    }
    struct visited_volume *volume = visit_once(disks, attached->volume, err);
    if (volume == NULL) {
        return NULL;
    }
    const VolumeSpec *current = volume->spec;
    const bool writable = disks->root.writes && !is_read_only(device);
    if (admission->admit(admission->ud, volume_name(device, &disks->arena), &current, writable, err) != STATUS_OK ||
        (!volume->is_open && volume_visit_open(volume->visit, current, err) != STATUS_OK)) {
        if (!volume->is_open) { /* the job that has the volume must not wait for this command */
            volume_visit_end(disks->volumes[--disks->count].visit);
        }
        return NULL;
    }
    volume->spec = current;
    volume->is_open = true;
    return volume;
}

/* A start changes the owners of a volume that has another map. Until then, an idmapped mount shows the same result. */
static int add_id_map(const struct stopped_disks *disks, const struct visited_volume *volume, json_t *disk,
                      struct error *err)
{
    struct id_ranges on_disk = {0}, mount = {0};
    if (volume->spec->unmapped) {
        return STATUS_OK;
    }
    if (id_ranges_of_volume(volume_visit_path(volume->visit), disks->root.host->map.size, &on_disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!id_ranges_equal(&on_disk, &disks->ids)) {
        id_ranges_compose(&on_disk, &disks->ids, &mount);
        json_object_set_new(disk, "ids", id_ranges_json(&mount));
    }
    id_ranges_free(&on_disk);
    id_ranges_free(&mount);
    return STATUS_OK;
}

static int describe_volume(struct stopped_disks *disks, const struct device *device, json_t *disk, struct error *err)
{
    const struct device_view view = {
        .host = disks->root.host, .spec = disks->root.spec, .arena = &disks->arena, .dry_run = !disks->root.writes};
    const char *subpath = volume_source_subpath(device_get(device, "source"));
    const struct visited_volume *volume = open_volume(disks, &view, device, err);
    if (volume == NULL) {
        return (int)err->code;
    }
    const char *files = arena_printf(&disks->arena, "%s/rootfs", volume_visit_path(volume->visit));
    const char *source = arena_printf(&disks->arena, "%s%s", files, subpath);
    struct stat info;
    if (*subpath != '\0' && disk_subpaths__find(&view, device, files, &info, ERROR_IGNORED) != STATUS_OK) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The subpath \"%.200s\" cannot be mounted", subpath);
    }
    if (lstat(source, &info) < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The volume has no \"%.200s\" yet", *subpath ? subpath : "/");
    }
    json_object_set_new(disk, "source", json_string(source));
    json_object_set_new(disk, "beneath", json_string(files));
    json_object_set_new(disk, "folder", json_boolean(S_ISDIR(info.st_mode)));
    json_object_set_new(disk, "readonly", json_boolean(is_read_only(device)));
    return add_id_map(disks, volume, disk, err);
}

/* ---- all disks ---- */

/* Returns NULL if the device mounts nothing. A disk with "problem" stays closed. */
static json_t *describe_disk(struct stopped_disks *disks, const struct device *device)
{
    const char *source = device_get(device, "source"), *path = device_get(device, "path");
    const char *pool = device_get(device, "pool");
    struct error problem = ERROR_INIT;
    struct stat info = {.st_mode = S_IFDIR};
    if (!str_eq(device_get(device, "type"), "disk") || source == NULL || path == NULL) {
        return NULL;
    }
    const bool is_optional = !devices__required(device) || devices__flag(device, "optional", false);
    const bool is_on_host = pool == NULL && !str_eq(source, DEVICE_TMPFS);
    if (is_on_host && stat(source, &info) < 0 && errno == ENOENT && is_optional) {
        return NULL;
    }
    json_t *disk = json_pack("{s:s, s:b}", "path", path, "folder", S_ISDIR(info.st_mode) || S_ISBLK(info.st_mode));
    const char *label = arena_printf(&disks->arena, "the disk \"%s\"", device->name);
    const char *advice = "start the instance";
    if (pool != NULL) {
        label = arena_printf(&disks->arena, "the storage volume \"%s\" of pool \"%s\" (disk \"%s\")",
                             volume_name(device, &disks->arena), pool, device->name);
        advice = "use \"covey storage volume file\", or start the instance";
        describe_volume(disks, device, disk, &problem); /* `problem` has the result */
    } else {
        error_set(&problem, STATUS_FAILED_PRECONDITION, "%s",
                  is_on_host ? "The disk mounts a path of the host" : "The disk is in memory");
    }
    json_object_set_new(disk, "label", json_string(label));
    json_object_set_new(disk, "advice", json_string(advice));
    if (problem.code != STATUS_OK) {
        json_t *text = json_string(problem.text); /* NULL unless it is UTF-8 */
        json_object_set_new(disk, "problem", text != NULL ? text : json_string("The volume cannot be opened"));
    }
    return disk;
}

static bool has_disks(const struct device *devices, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(device_get(&devices[i], "type"), "disk") && device_get(&devices[i], "source") != NULL) {
            return true;
        }
    }
    return false;
}

int stopped_disks_begin(const struct stopped_root *root, struct stopped_disks **out, int *tree, json_t *request,
                        struct error *err)
{
    struct stopped_disks *disks = *out = xmalloc(sizeof *disks);
    size_t count = 0;
    *disks = (struct stopped_disks){.root = *root};
    arena_init(&disks->arena);
    const struct device *devices = config__devices(root->spec, &disks->arena, &count);
    if (!has_disks(devices, count)) {
        return STATUS_OK;
    }
    if (id_ranges_of_volume(root->volume, root->host->map.size, &disks->ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *list = json_array();
    for (size_t i = 0; i < count; i++) {
        json_t *disk = describe_disk(disks, &devices[i]);
        if (disk != NULL) {
            json_array_append_new(list, disk);
        }
    }
    json_auto_t *in = json_pack("{s:s+, s:I, s:I, s:o}", "root", root->volume, "/rootfs", "uid",
                                (json_int_t)id_ranges_outside(&disks->ids, false, 0), "gid",
                                (json_int_t)id_ranges_outside(&disks->ids, true, 0), "disks", list);
    json_auto_t *answer = NULL;
    if (file_helper__mount_disks(root->host, in, tree, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set(request, "closed", json_object_get(answer, "closed"));
    return STATUS_OK;
}

bool stopped_disks_are_awaited(const struct stopped_disks *disks)
{
    for (size_t i = 0; disks != NULL && i < disks->count; i++) {
        if (volume_visit_is_awaited(disks->volumes[i].visit)) {
            return true;
        }
    }
    return false;
}

void stopped_disks_detach(struct stopped_disks *disks)
{
    for (size_t i = 0; disks != NULL && i < disks->count; i++) {
        volume_visit_detach(disks->volumes[i].visit);
    }
}

void stopped_disks_end(struct stopped_disks *disks)
{
    if (disks == NULL) {
        return;
    }
    for (size_t i = 0; i < disks->count; i++) {
        volume_visit_end(disks->volumes[i].visit);
    }
    id_ranges_free(&disks->ids);
    arena_clear(&disks->arena);
    free(disks);
}
