/* Computes the parts that a container's devices require: at its start, when its devices change, and when hardware
 * appears or disappears. */
#include "devices.h"

#include "device_parts.h"
#include "server/agent/registry/registry.h"
#include "server/model/device_rules.h"
#include "server/model/devices/device_options.h"
#include "server/model/instances/id_ranges.h"
#include <stdlib.h>
#include <string.h>

bool devices__flag(const struct device *device, const char *key, bool otherwise)
{
    const char *text = device_get(device, key);
    bool value = otherwise;
    return text != NULL && parse_bool(text, &value) == 0 ? value : otherwise;
}

const char *devices__option(const struct device *device, const char *key)
{
    const struct device_type *type = device_type_find(device_get(device, "type"));
    covey_assert(type != NULL);
    return key_value(type->options, key, device_get(device, key));
}

bool devices__required(const struct device *device)
{
    const struct device_type *type = device_type_find(device_get(device, "type"));
    covey_assert(type != NULL);
    return key_bool(type->options, "required", device_get(device, "required"));
}

void devices__decide(struct device_view *view, const char *device, const char *key, const char *value)
{
    char *name = xasprintf("volatile.%s.%s", device, key);
    if (str_eq(config__get(view->spec, name), value)) { /* unchanged */
        free(name);
        return;
    }
    view->keys = xrealloc(view->keys, (view->key_count + 1) * sizeof *view->keys);
    view->keys[view->key_count++] = (struct volatile_key){name, xstrdup(value != NULL ? value : "")};
}

const json_t *devices__now(const struct device_view *view, const char *device, const char *kind)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(view->now, i, part)
    {
        if (str_eq(part_text(part, "device"), device) && str_eq(part_text(part, "kind"), kind)) {
            return part;
        }
    }
    return NULL;
}

bool devices__is_machine(const struct device_view *view)
{
    return view->runtime->virtualization != NULL;
}

static int describe_device(struct device_view *view, const struct device *device, struct error *err)
{
    if (config__is_detached(device)) { /* a NIC */
        devices__decide(view, device->name, "host_name", NULL);
        return STATUS_OK;
    }
    for (const struct runtime_device *one = view->runtime->devices; one->type != NULL; one++) {
        if (str_eq(one->type, device_get(device, "type"))) {
            return one->describe(view, device, err);
        }
    }
    return STATUS_OK;
}

static void free_keys_from(struct device_view *view, size_t first)
{
    while (view->key_count > first) {
        view->key_count--;
        free(view->keys[view->key_count].key);
        free(view->keys[view->key_count].value);
    }
}

void devices__free_keys(struct device_view *view)
{
    free_keys_from(view, 0);
    free(view->keys);
    view->keys = NULL;
}

/* Replaces what a failed description has added by the device's present parts. */
static void keep_present_parts(struct device_view *view, const char *device, size_t first_key)
{
    free_keys_from(view, first_key);
    for (size_t i = json_array_size(view->parts); i > 0; i--) {
        if (str_eq(part_text(json_array_get(view->parts, i - 1), "device"), device)) {
            json_array_remove(view->parts, i - 1);
        }
    }
    for (size_t i = 0; i < json_array_size(view->now); i++) {
        if (str_eq(part_text(json_array_get(view->now, i), "device"), device)) {
            json_array_append(view->parts, json_array_get(view->now, i));
        }
    }
}

/* Stops at the first failure, unless there is a list for them. */
static int describe_devices(struct device_view *view, bool nat_proxies, struct item_failures *failures,
                            struct error *err)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct device *device = &view->devices[i];
        const size_t first_key = view->key_count;
        struct error why = ERROR_INIT;
        if (devices__flag(device, "nat", false) != nat_proxies ||
            (device_supported(device, &why) == STATUS_OK && describe_device(view, device, &why) == STATUS_OK)) {
            continue;
        }
        if (failures == NULL) {
            *err = why;
            return (int)err->code;
        }
        keep_present_parts(view, device->name, first_key);
        item_failures__add(failures, device->name, &why, view->arena);
    }
    return STATUS_OK;
}

int devices__describe(struct device_view *view, struct error *err)
{
    /* NAT proxies come last, because they may need the address that a NIC's network has chosen. */
    if (describe_devices(view, false, NULL, err) != STATUS_OK || describe_devices(view, true, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return devices__is_machine(view) ? STATUS_OK : disk_limits__describe(view, err); /* QEMU limits each drive */
}

static int check_disk_limit(const struct device_view *view, const struct device *disk, struct error *err)
{
    json_auto_t *parts = json_copy(view->parts);
    struct device_view alone = *view;
    alone.devices = disk;
    alone.count = 1;
    alone.parts = parts;
    return disk_limits__describe(&alone, err);
}

/* Disks share the limits of a block device, so those that can be limited are described together. */
static void describe_each_disk_limit(struct device_view *view, struct item_failures *failures)
{
    struct device *disks = arena_alloc(view->arena, (view->count + 1) * sizeof *disks);
    struct device_view limited = *view;
    limited.devices = disks;
    limited.count = 0;
    for (const struct device *disk = view->devices; disk < view->devices + view->count; disk++) {
        struct error why = ERROR_INIT;
        if (!disk_limits__apply_to(disk)) {
            continue;
        }
        if (check_disk_limit(view, disk, &why) == STATUS_OK) {
            disks[limited.count++] = *disk;
        } else {
            keep_present_parts(view, disk->name, view->key_count);
            item_failures__add(failures, disk->name, &why, view->arena);
        }
    }
    struct error why = ERROR_INIT;
    const int status = disk_limits__describe(&limited, &why);
    for (size_t i = 0; i < limited.count && status != STATUS_OK; i++) {
        item_failures__add(failures, disks[i].name, &why, view->arena);
    }
}

void devices__describe_each(struct device_view *view, struct item_failures *failures)
{
    describe_devices(view, false, failures, ERROR_IGNORED);
    describe_devices(view, true, failures, ERROR_IGNORED);
    if (!devices__is_machine(view)) {
        describe_each_disk_limit(view, failures);
    }
}

/* ---- checks and hotplug of a running container ---- */

/* Changes the container to view->parts. The record is written after a failure too, because it lists what is attached.
 */
static int apply_parts(struct device_view *view, const struct part_owner *owner, json_t *record, struct error *err)
{
    const char *root = arena_printf(view->arena, "/proc/%lld/root", (long long)owner->pid);
    if (!devices__is_machine(view) && mount_places__choose(view, root, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool changed = parts__change(owner, record, view->parts, err) == STATUS_OK;
    if (changed) {
        json_object_del(record, "rescan_error");
    }
    const bool written =
        device_record__write(view->host, view->key, record, changed ? err : ERROR_IGNORED) == STATUS_OK;
    hairpin__apply(view->host, view->key);
    return changed && written ? STATUS_OK : (int)err->code;
}

/* Computes the wanted parts and, unless `owner` is NULL, applies them. */
static int update_devices(struct device_view *view, const struct part_owner *owner, json_t *record, struct error *err)
{
    struct id_ranges ids = {0};
    view->devices = view->devices != NULL ? view->devices : config__devices(view->spec, view->arena, &view->count);
    view->runtime = instances__runtime(view->host, view->key);
    view->ids = &ids;
    view->now = json_object_get(record, "now");
    view->parts = view->parts != NULL ? view->parts : json_array();
    int status = id_ranges_read(json_object_get(record, "ids"), &ids, err);
    if (status == STATUS_OK) {
        status = devices__describe(view, err);
    }
    if (status == STATUS_OK && owner != NULL) {
        status = apply_parts(view, owner, record, err);
    }
    json_decref(view->parts);
    view->parts = NULL;
    view->now = NULL;
    view->ids = NULL;
    id_ranges_free(&ids);
    return status;
}

int devices__validate(struct host *host, const InstanceSpec *spec, struct error *err)
{
    struct arena arena;
    if (spec->n_devices == 0 || !instances__alive(instances__status(host, spec, NULL))) {
        return STATUS_OK; /* the start validates them */
    }
    char *key = instances__key(spec->project, spec->name);
    json_t *record = device_record__read(host, key);
    int status = STATUS_OK;
    if (record == NULL) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "The record of the instance's devices is missing: they can be changed after its next start");
    } else {
        arena_init(&arena);
        struct device_view view = {.host = host, .spec = spec, .key = key, .arena = &arena, .dry_run = true};
        status = update_devices(&view, NULL, record, err);
        devices__free_keys(&view);
        arena_clear(&arena);
    }
    json_decref(record);
    free(key);
    return status;
}

static struct device device_from_json(const char *name, const json_t *options, struct arena *arena)
{
    struct device_option *list = arena_alloc(arena, (json_object_size(options) + 1) * sizeof *list);
    struct device device = {name, list, 0};
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)options, key, value)
    {
        list[device.option_count++] = (struct device_option){key, json_string_value(value)};
    }
    return device;
}

struct device *devices__from_options(const json_t *options, struct arena *arena, size_t *count)
{
    struct device *devices = arena_alloc(arena, (json_object_size(options) + 1) * sizeof *devices);
    const char *name = NULL;
    json_t *one = NULL;
    *count = 0;
    json_object_foreach((json_t *)options, name, one)
    {
        devices[(*count)++] = device_from_json(name, one, arena);
    }
    return devices;
}

void devices__rescan(struct host *host, const char *key)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    AUTO(host_job_end) struct host_job *job = NULL;
    int64_t pid = 0;
    if (host_job_begin(host, (struct host_job_request){.key = key}, &job, &err) != STATUS_OK) {
        return;
    }
    const struct instance *one = job->instance;
    arena_init(&arena);
    json_t *record = instances__alive(instances__look_init(host, one, &pid)) ? device_record__read(host, key) : NULL;
    json_t *waiting = json_object_get(record, "waiting"), *part = NULL, *parts = json_array();
    size_t i = 0;
    struct device_view view = {.host = host, .key = key, .arena = &arena, .parts = parts};
    view.devices = devices__from_options(waiting, &arena, &view.count);
    json_array_foreach(json_object_get(record, "now"), i, part)
    {
        if (json_object_get(waiting, part_text(part, "device")) == NULL) {
            json_array_append(parts, part);
        }
    }
    const struct part_owner owner = {host, key, pid};
    if (record == NULL) {
        json_decref(parts);
    } else if (update_devices(&view, &owner, record, &err) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", key, err.text);
        json_object_set_new(record, "rescan_error", json_string(err.text));
        device_record__write(host, key, record, ERROR_IGNORED); /* the error has been logged */
    }
    devices__free_keys(&view);
    json_decref(record);
    arena_clear(&arena);
}
