/* Disk devices other than the root: files and directories of the host, and custom volumes. Also mounts any part in a
 * running container. */
#include "devices.h"
#include "disk_subpaths.h"
#include "host_mounts.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/links.h"
#include "server/agent/storage/nfs_volumes.h"
#include "server/agent/storage/owners.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/storage/volume_visits.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/model/device_rules.h"
#include "server/model/devices/volume_source.h"
#include "server/model/instances/instance_type.h"
#include "server/model/storage/hidden_user.h"
#include "server/model/storage/storage_keys.h"
#include <errno.h>
#include <limits.h>
#include <linux/mount.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- custom volumes ---- */

struct attached_volume {
    const struct device_view *view;
    const Covey__Internal__V1__VolumeSpec *volume;
    char *folder;
    json_t *ids; /* the map of an idmapped mount, or NULL */
    bool writable;
};

bool disks__part_uses(const json_t *part, const char *source)
{
    const bool is_subpath = json_object_get(part, "volume") != NULL && json_object_get(part, "beneath") != NULL;
    return str_eq(part_text(part, is_subpath ? "beneath" : "source"), source);
}

static const InstanceStatus *find_user(const struct device_view *view, const char *source)
{
    InstanceStatus **list = NULL;
    size_t count = 0;
    const InstanceStatus *user = NULL;
    host_instances(view->host, view->arena, &list, &count);
    for (size_t i = 0; i < count && user == NULL; i++) {
        char *key = instances__key(list[i]->project, list[i]->name);
        bool other = instances__alive((int)list[i]->status_code) && !str_eq(key, view->key);
        json_t *parts = other ? devices__recorded(view->host, key, "now") : NULL, *part = NULL;
        size_t k = 0;
        json_array_foreach(parts, k, part)
        {
            user = disks__part_uses(part, source) ? list[i] : user;
        }
        json_decref(parts);
        free(key);
    }
    return user;
}

const char *disks__describe_user(const struct device_view *view, const char *source)
{
    const InstanceStatus *user = find_user(view, source);
    if (user == NULL) {
        return NULL;
    }
    return str_eq(user->project, view->spec->project) ? arena_printf(view->arena, "instance \"%s\"", user->name)
                                                      : VOLUME_HIDDEN_USER;
}

const char *disks__user(struct host *host, const char *volume, struct arena *arena)
{
    const struct device_view view = {.host = host, .key = "", .arena = arena};
    const InstanceStatus *user = find_user(&view, arena_printf(arena, "%s/rootfs", volume));
    return user != NULL ? user->name : NULL;
}

/* Shifts the volume's files to the container's ID map, unless another container is using them. */
static int shift_volume(const struct attached_volume *found, const char *path, struct error *err)
{
    const struct device_view *view = found->view;
    const char *user = disks__describe_user(view, found->folder);
    if (user != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "it is in use by %s, which has a different UID/GID map",
                         user);
    }
    if (view->dry_run) {
        return STATUS_OK;
    }
    if (pool_driver_concurrent(found->volume->pool->driver) &&
        pools__key(found->volume->pool, POOL_SOLE_USER) == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "its files have another UID/GID map than the instance, and an instance on another cluster "
                         "member is using it; give all its instances the same map, and start one of them first");
    }
    struct volume_visit *exclusion = NULL;
    if (volume_visits__exclude(view->host, found->volume->id, &exclusion, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *in = json_pack("{s:s, s:o, s:I}", "volume", path, "to", id_ranges_json(view->ids), "size",
                           (json_int_t)view->host->map.size);
    int status = owners__shift(view->host, in, err);
    volume_visit_end(exclusion);
    links__follow_owner(path);
    return status;
}

static int prepare_volume(void *ud, const char *path, struct error *err)
{
    struct attached_volume *found = ud;
    found->folder = arena_printf(found->view->arena, "%s/rootfs", path);
    if (found->writable && !found->view->dry_run) {
        volumes__note_attachment(path);
    }
    if (volume_ids__need_change(found->view->host, found->volume, path, found->view->ids) &&
        shift_volume(found, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_ids__for_mount(found->view->host, found->volume, path, found->view->ids, &found->ids, err);
}

const Covey__Internal__V1__DeviceVolume *disks__volume(const struct device_view *view, const struct device *device)
{
    for (size_t i = 0; i < view->spec->n_volumes; i++) {
        if (str_eq(view->spec->volumes[i]->device, device->name)) {
            return view->spec->volumes[i];
        }
    }
    return NULL;
}

int disks__use_volume(const struct device_view *view, const struct device *device,
                      int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    const Covey__Internal__V1__DeviceVolume *attached = disks__volume(view, device);
    const char *name = device_get(device, "source");
    if (attached == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Storage volume \"%s\" is not on this cluster member",
                         device->name, name);
    }
    if (!str_empty(attached->busy)) {
        return error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": %s",
                             device->name, attached->busy);
    }
    if (view->dry_run && volumes__is_elsewhere(view->host, attached->volume)) {
        return STATUS_OK; /* attaching the device makes the volume available here */
    }
    if (volumes__read(view->host, attached->volume, use, ud, err) == STATUS_OK) {
        return STATUS_OK;
    }
    /* The directory was left from before this member was fenced, or the volume has just been released. */
    if (view->dry_run && err->code == STATUS_FAILED_PRECONDITION &&
        volumes__is_elsewhere(view->host, attached->volume)) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    return error_prefix(err, "Failed to start device \"%s\": Storage volume \"%s\"", device->name, name);
}

/* Finds the path of a disk's custom volume. The caller releases *ids, the map of a shifted volume. */
static int find_volume(const struct device_view *view, const struct device *device, const char **out, json_t **ids,
                       struct error *err)
{
    const Covey__Internal__V1__DeviceVolume *attached = disks__volume(view, device);
    struct attached_volume found = {.view = view, .volume = attached != NULL ? attached->volume : NULL};
    if (found.volume != NULL && nfs_volume__has_directory(found.volume) &&
        devices__flag(device, "initial.copy", false)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": initial.copy would change the owner of an existing directory",
                         device->name);
    }
    found.writable = !devices__flag(device, "readonly", false);
    if (disks__use_volume(view, device, prepare_volume, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = found.folder;
    *ids = found.ids;
    return STATUS_OK;
}

/* ---- describing a disk ---- */

static int check_source(const struct device *device, const char *source, struct stat *st, bool *there,
                        struct error *err)
{
    *there = stat(source, st) == 0;
    return *there || (errno == ENOENT && !disks__is_required(device))
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "Missing source path \"%.200s\" for disk \"%s\"", source,
                           device->name);
}

bool disks__root_is_read_only(const struct device_view *view)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct device *device = &view->devices[i];
        if (str_eq(device_get(device, "type"), "disk") && str_eq(device_get(device, "path"), "/")) {
            return devices__flag(device, "readonly", false);
        }
    }
    return false;
}

int disks__validate(const struct device *device, struct error *err)
{
    struct stat st;
    bool there = false;
    const char *source = device_get(device, "source");
    return str_eq(device_get(device, "type"), "disk") && source != NULL && device_get(device, "pool") == NULL &&
                   !str_eq(source, DEVICE_TMPFS) && !device_source_is_generated(source)
               ? check_source(device, source, &st, &there, err)
               : STATUS_OK;
}

/* The mount options that apply to a bind mount. All others are specific to a file system. */
static const struct {
    const char *name;
    json_int_t set, clear;
} bind_options[] = {
    {"defaults", 0, 0},
    {"bind", 0, 0},
    {"ro", MOUNT_ATTR_RDONLY, 0},
    {"rw", 0, MOUNT_ATTR_RDONLY},
    {"nosuid", MOUNT_ATTR_NOSUID, 0},
    {"suid", 0, MOUNT_ATTR_NOSUID},
    {"nodev", MOUNT_ATTR_NODEV, 0},
    {"dev", 0, MOUNT_ATTR_NODEV},
    {"noexec", MOUNT_ATTR_NOEXEC, 0},
    {"exec", 0, MOUNT_ATTR_NOEXEC},
    {"nodiratime", MOUNT_ATTR_NODIRATIME, 0},
    {"diratime", 0, MOUNT_ATTR_NODIRATIME},
    {"nosymfollow", MOUNT_ATTR_NOSYMFOLLOW, 0},
    {"noatime", MOUNT_ATTR_NOATIME, MOUNT_ATTR__ATIME},
    {"relatime", MOUNT_ATTR_RELATIME, MOUNT_ATTR__ATIME},
    {"strictatime", MOUNT_ATTR_STRICTATIME, MOUNT_ATTR__ATIME},
};

static int add_bind_option(json_int_t *set, json_int_t *clear, const char *option)
{
    for (size_t i = 0; i < countof(bind_options); i++) {
        if (str_eq(bind_options[i].name, option)) {
            *set = (*set & ~bind_options[i].clear) | bind_options[i].set;
            *clear |= bind_options[i].clear;
            return 0;
        }
    }
    return -1;
}

/* Applies raw.mount.options. A file system gets them unchanged. */
static int add_options(json_t *part, const struct device *device, struct error *err)
{
    const char *options = device_get(device, "raw.mount.options");
    json_int_t set = 0, clear = 0;
    char option[64];
    if (options == NULL) {
        return STATUS_OK;
    }
    if (json_is_true(json_object_get(part, "filesystem"))) {
        json_object_set_new(part, "options", json_string(options));
        return STATUS_OK;
    }
    for (const char *at = options; config__next_item(&at, option, sizeof option);) {
        if (add_bind_option(&set, &clear, option) < 0) {
            return error_set(
                err, STATUS_INVALID_ARGUMENT,
                "Failed to start device \"%s\": option \"%s\" of raw.mount.options needs a block device as "
                "the source",
                device->name, option);
        }
    }
    json_object_set_new(part, "set", json_integer(set));
    json_object_set_new(part, "clear", json_integer(clear));
    return STATUS_OK;
}

static int64_t tmpfs_owner(const struct device_view *view, const struct device *device, bool group)
{
    const int64_t inside = strtoll(devices__option(device, group ? "initial.gid" : "initial.uid"), NULL, 10);
    return view->ids->count > 0 ? id_ranges_outside(view->ids, group, inside) : inside;
}

/* A tmpfs that an earlier version has mounted keeps its mode, because mounting it again would lose its files. */
static const char *tmpfs_mode(const struct device_view *view, const struct device *device)
{
    const bool is_old = str_prefix(part_text(devices__now(view, device->name, "mount"), "options"), "mode=0755,");
    return is_old && device_get(device, "initial.mode") == NULL ? "0755" : devices__option(device, "initial.mode");
}

static int add_tmpfs(const struct device_view *view, const struct device *device, const char *path, struct error *err)
{
    const char *size = device_get(device, "size"), *more = device_get(device, "raw.mount.options");
    int64_t bytes = 0, uid = tmpfs_owner(view, device, false), gid = tmpfs_owner(view, device, true);
    struct buf options = {0};
    if (uid < 0 || gid < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": %s is outside the instance's UID/GID map", device->name,
                         uid < 0 ? "initial.uid" : "initial.gid");
    }
    buf_printf(&options, "mode=%s,uid=%lld,gid=%lld", tmpfs_mode(view, device), (long long)uid, (long long)gid);
    if (size != NULL && size_parse(size, &bytes) == 0) {
        buf_printf(&options, ",size=%lld", (long long)bytes);
    }
    if (more != NULL) {
        buf_printf(&options, ",%s", more);
    }
    json_t *part =
        json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:b, s:b, s:b, s:b}", "device", device->name, "kind", "mount",
                  "source", "tmpfs", "type", "tmpfs", "options", options.data, "path", path, "filesystem", true,
                  "folder", true, "recursive", false, "readonly", devices__flag(device, "readonly", false));
    buf_free(&options);
    json_array_append_new(view->parts, part);
    return STATUS_OK;
}

/* The source is opened beneath the allowed directory, so that no link can lead out of it. */
int disks__restrict_source(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const char *source = part_text(part, "source"), *at = view->spec != NULL ? view->spec->disk_paths : "";
    char folder[PATH_MAX];
    if (str_empty(at) || device_get(device, "pool") != NULL) {
        return STATUS_OK;
    }
    if (devices__flag(device, "shift", false) || json_is_true(json_object_get(part, "filesystem"))) {
        /* Otherwise the container's root could leave programs there that run as the host's root. */
        return error_set(
            err, STATUS_PERMISSION_DENIED,
            "Failed to start device \"%s\": Disks of this project must not shift IDs or mount block devices",
            device->name);
    }
    while (config__next_item(&at, folder, sizeof folder)) {
        size_t length = strlen(folder);
        while (length > 1 && folder[length - 1] == '/') {
            folder[--length] = '\0';
        }
        if (strncmp(source, folder, length) == 0 &&
            (length == 1 || source[length] == '/' || source[length] == '\0')) { /* length 1 is "/" */
            json_object_set_new(part, "beneath", json_string(folder));
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_PERMISSION_DENIED, "Failed to start device \"%s\": Disk source path not allowed",
                     device->name);
}

/* `ids` is the map of a shifted volume, or NULL. */
static int add_source(struct device_view *view, const struct device *device, const char *source, const char *path,
                      json_t *ids, struct error *err)
{
    const char *propagation = device_get(device, "propagation");
    const char *subpath = device_get(device, "pool") != NULL ? volume_source_subpath(device_get(device, "source")) : "";
    struct stat st;
    bool there = true;
    if ((*subpath != '\0' ? disk_subpaths__find(view, device, source, &st, err)
                          : check_source(device, source, &st, &there, err)) != STATUS_OK ||
        (there && disks__check_mounted(view, device, &there, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!there) {
        return STATUS_OK;
    }
    const bool device_file = S_ISBLK(st.st_mode); /* mount the file system on it */
    json_t *part =
        json_pack("{s:s, s:s, s:s, s:s, s:b, s:b, s:b, s:b}", "device", device->name, "kind", "mount", "source", source,
                  "path", path, "filesystem", device_file, "folder", device_file || S_ISDIR(st.st_mode), "recursive",
                  devices__flag(device, "recursive", false), "readonly", devices__flag(device, "readonly", false));
    if (part == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source path of disk \"%s\" is not UTF-8", device->name);
    }
    if (device_get(device, "pool") != NULL) {
        json_object_set_new(part, "volume", json_string(device_get(device, "source")));
    }
    if (*subpath != '\0') {
        json_object_set_new(part, "beneath", json_string(source));
        json_object_set_new(part, "source", json_sprintf("%s%s", source, subpath));
    }
    if (propagation != NULL) {
        json_object_set_new(part, "propagation", json_string(propagation));
    }
    if (ids != NULL) {
        json_object_set(part, "ids", ids);
    } else if (devices__flag(device, "shift", false) && view->ids->count > 0) {
        json_object_set_new(part, "ids", id_ranges_json(view->ids));
    }
    json_array_append_new(view->parts, part);
    return disks__restrict_source(view, device, part, err) == STATUS_OK ? add_options(part, device, err)
                                                                        : (int)err->code;
}

int disks__describe(struct device_view *view, const struct device *device, struct error *err)
{
    const char *source = device_get(device, "source");
    const char *path = device_get(device, "path");
    json_t *ids = NULL;
    if (source == NULL) {
        return STATUS_OK; /* the root disk */
    }
    path += strspn(path, "/");
    if (device_get(device, "pool") == NULL && str_eq(source, DEVICE_TMPFS)) {
        return add_tmpfs(view, device, path, err);
    }
    if (device_get(device, "pool") != NULL &&
        (find_volume(view, device, &source, &ids, err) != STATUS_OK || source == NULL)) {
        return (int)err->code;
    }
    const int status = add_source(view, device, source, path, ids, err);
    json_decref(ids);
    return status;
}

/* ---- mounts ---- */

json_t *mounts__binds(const json_t *parts)
{
    json_t *binds = json_array(), *part = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, part)
    {
        if (json_object_get(part, "path") == NULL || json_is_true(json_object_get(part, "hidden"))) {
            continue;
        }
        json_t *bind = json_copy(part);
        json_object_set_new(bind, "number", json_integer((json_int_t)json_array_size(binds)));
        json_array_append_new(binds, bind);
    }
    return binds;
}

int mounts__set(const struct part_owner *owner, const json_t *part, bool attach_mount, struct error *err)
{
    return instances__runtime(owner->host, owner->key)->set_mount(owner->host, owner->key, part, attach_mount, err);
}

static int attach_mount(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return mounts__set(owner, part, true, err);
}

static int detach_mount(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return mounts__set(owner, part, false, err);
}

const struct part_kind mount_part = {.name = "mount", .by_start = true, .attach = attach_mount, .detach = detach_mount};
