/* Computes the parts that a container's devices require: at its start, when its devices change, and when hardware
 * appears or disappears. */
#include "devices.h"

#include "device_parts.h"
#include "device_retry.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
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

static int describe_devices(struct device_view *view, bool nat_proxies, struct error *err)
{
    for (size_t i = 0; i < view->count; i++) {
        if (devices__flag(&view->devices[i], "nat", false) != nat_proxies) {
            continue;
        }
        if (device_supported(&view->devices[i], err) != STATUS_OK ||
            describe_device(view, &view->devices[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int devices__describe(struct device_view *view, struct error *err)
{
    /* NAT proxies come last, because they may need the address that a NIC's network has chosen. */
    if (describe_devices(view, false, err) != STATUS_OK || describe_devices(view, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    return devices__is_machine(view) ? STATUS_OK : disk_limits__describe(view, err); /* QEMU limits each drive */
}

/* ---- changes to a running container ---- */

static void free_keys(struct device_view *view)
{
    for (size_t i = 0; i < view->key_count; i++) {
        free(view->keys[i].key);
        free(view->keys[i].value);
    }
    free(view->keys);
}

static void build_response(const struct device_view *view, Covey__Internal__V1__InstanceKeys **out)
{
    *out = arena_alloc(view->arena, sizeof **out);
    covey__internal__v1__instance_keys__init(*out);
    (*out)->volatile_ = arena_alloc(view->arena, (view->key_count + 1) * sizeof(void *));
    for (size_t i = 0; i < view->key_count; i++) {
        Covey__Internal__V1__InstanceKeys__VolatileEntry *entry = arena_alloc(view->arena, sizeof *entry);
        covey__internal__v1__instance_keys__volatile_entry__init(entry);
        entry->key = arena_strdup(view->arena, view->keys[i].key);
        entry->value = arena_strdup(view->arena, view->keys[i].value);
        (*out)->volatile_[(*out)->n_volatile_++] = entry;
    }
}

typedef int parts_changer(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err);

/* Changes the container to view->parts. The record is written after a failure too, because it lists what is attached.
 */
static int apply_parts(struct device_view *view, const struct part_owner *owner, json_t *record, parts_changer *change,
                       struct error *err)
{
    const char *root = arena_printf(view->arena, "/proc/%lld/root", (long long)owner->pid);
    if (!devices__is_machine(view) && mount_places__choose(view, root, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool changed = change(owner, record, view->parts, err) == STATUS_OK;
    if (changed) {
        json_object_del(record, "rescan_error");
    }
    if (changed && view->spec != NULL) { /* the container has all its devices */
        json_object_del(record, "missing");
        json_object_del(record, "failed");
    }
    const bool written =
        device_record__write(view->host, view->key, record, changed ? err : ERROR_IGNORED) == STATUS_OK;
    hairpin__apply(view->host, view->key);
    return changed && written ? STATUS_OK : (int)err->code;
}

/* Computes the wanted parts and, unless `owner` is NULL, applies them. */
static int update_devices(struct device_view *view, const struct part_owner *owner, json_t *record,
                          parts_changer *change, struct error *err)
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
        status = apply_parts(view, owner, record, change, err);
    }
    json_decref(view->parts);
    view->parts = NULL;
    view->now = NULL;
    view->ids = NULL;
    id_ranges_free(&ids);
    return status;
}

/* Clears the names of the NICs that are being removed. Their MAC addresses stay, because leases refer to them. */
static void clear_removed_nics(struct device_view *view, const json_t *now)
{
    static const char *const keys[] = {"name", "host_name", "bus"};
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(now, i, part)
    {
        bool stays = !str_eq(part_text(part, "kind"), nic_part.name);
        for (size_t k = 0; k < view->count && !stays; k++) {
            stays = str_eq(view->devices[k].name, part_text(part, "device"));
        }
        for (size_t k = 0; k < sizeof keys / sizeof *keys && !stays; k++) {
            devices__decide(view, part_text(part, "device"), keys[k], NULL);
        }
    }
}

static int apply_devices(const struct host_job *job, const InstanceSpec *spec, parts_changer *change,
                         struct arena *arena, Covey__Internal__V1__InstanceKeys **out, struct error *err)
{
    struct host *host = job->host;
    const struct instance *one = job->instance;
    int64_t pid = 0;
    if (unsettled_move__admit_change(host, one->key, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *record =
        instances__alive(instances__look_init(host, one, &pid)) ? device_record__read(host, one->key) : NULL;
    struct device_view view = {.host = host, .spec = spec, .key = one->key, .arena = arena};
    int status = STATUS_OK;
    if (record != NULL) {
        const struct part_owner owner = {host, one->key, pid};
        view.devices = config__devices(spec, arena, &view.count);
        json_object_set_new(record, "waiting", device_record__waiting(&view));
        clear_removed_nics(&view, json_object_get(record, "now"));
        status = update_devices(&view, &owner, record, change, err);
        if (status == STATUS_OK) {
            device_record__watch(host, one->key, record);
            build_response(&view, out);
        }
        free_keys(&view);
        json_decref(record);
    }
    return status;
}

int devices__apply(const struct host_job *job, const InstanceSpec *spec, struct arena *arena,
                   Covey__Internal__V1__InstanceKeys **out, struct error *err)
{
    return apply_devices(job, spec, parts__change, arena, out, err);
}

int devices__apply_stored(const struct host_job *job, const InstanceSpec *spec, struct arena *arena,
                          Covey__Internal__V1__InstanceKeys **out, struct error *err)
{
    return apply_devices(job, spec, device_retry__change, arena, out, err);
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
        status =
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "The instance was started by an older version: its devices can be changed after its next start");
    } else {
        arena_init(&arena);
        struct device_view view = {.host = host, .spec = spec, .key = key, .arena = &arena, .dry_run = true};
        status = update_devices(&view, NULL, record, parts__change, err);
        free_keys(&view);
        arena_clear(&arena);
    }
    json_decref(record);
    free(key);
    return status;
}

/* ---- hotplug ---- */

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
    json_t *waiting = json_object_get(record, "waiting"), *options = NULL, *part = NULL, *parts = json_array();
    const char *name = NULL;
    size_t i = 0;
    struct device *devices = arena_alloc(&arena, (json_object_size(waiting) + 1) * sizeof *devices);
    struct device_view view = {.host = host, .key = key, .arena = &arena, .devices = devices, .parts = parts};
    json_object_foreach(waiting, name, options)
    {
        devices[view.count++] = device_from_json(name, options, &arena);
    }
    json_array_foreach(json_object_get(record, "now"), i, part)
    {
        if (json_object_get(waiting, part_text(part, "device")) == NULL) {
            json_array_append(parts, part);
        }
    }
    const struct part_owner owner = {host, key, pid};
    if (record == NULL) {
        json_decref(parts);
    } else if (update_devices(&view, &owner, record, parts__change, &err) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", key, err.text);
        json_object_set_new(record, "rescan_error", json_string(err.text));
        device_record__write(host, key, record, ERROR_IGNORED); /* the error has been logged */
    }
    free_keys(&view);
    json_decref(record);
    arena_clear(&arena);
}
