/* Read and write limits of disks. cgroups limit block devices, so disks on the same device share the average of their
 * limits. The limits are applied after the start, when everything is mounted. */
#include "devices.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/block_devices.h"
#include "server/model/device_rules.h"
#include <stdlib.h>
#include <string.h>

enum { RATES = 4 };

/* The limited rates, with their names in cgroup v1 and v2. */
static const struct {
    const char *key, *v1, *v2;
    bool operations;
} rates[RATES] = {
    {"limits.read", "blkio.throttle.read_bps_device", "rbps", false},
    {"limits.write", "blkio.throttle.write_bps_device", "wbps", false},
    {"limits.read", "blkio.throttle.read_iops_device", "riops", true},
    {"limits.write", "blkio.throttle.write_iops_device", "wiops", true},
};

/* ---- from devices to parts ---- */

int64_t disk_limits__rate(const struct device *device, const char *key, bool operations)
{
    struct io_rate rate;
    const char *text = device_get(device, "limits.max");
    text = text != NULL ? text : device_get(device, key);
    if (text == NULL || io_rate_parse(text, &rate) < 0) {
        return 0;
    }
    return operations ? rate.operations : rate.bytes;
}

bool disk_limits__apply_to(const struct device *device)
{
    return str_eq(device_get(device, "type"), "disk") &&
           (device_get(device, "limits.read") != NULL || device_get(device, "limits.write") != NULL ||
            device_get(device, "limits.max") != NULL);
}

/* Finds the disk's files on this host. *out is NULL if an optional disk is missing. */
static int find_source(struct device_view *view, const struct device *device, const char **out, struct error *err)
{
    const json_t *part = NULL;
    size_t i = 0;
    char *volume = NULL;
    *out = NULL;
    if (device_get(device, "source") == NULL) {
        int status = volumes__root(view->host, view->spec, &volume, err);
        /* On lvm, zfs and ceph only `rootfs` is on the volume's own device, not the directory that contains it. */
        *out = status == STATUS_OK ? arena_printf(view->arena, "%s/rootfs", volume) : NULL;
        free(volume);
        return status;
    }
    json_array_foreach(view->parts, i, part)
    {
        if (str_eq(part_text(part, "device"), device->name)) {
            *out = part_text(part, "source");
        }
    }
    return STATUS_OK;
}

/* Finds or adds the part that limits this block device. Its rates are lists until all disks have been added. */
static json_t *find_or_add_part(json_t *parts, const char *block)
{
    json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, part)
    {
        if (str_eq(part_text(part, "block"), block)) {
            return part;
        }
    }
    part = json_pack("{s:s, s:s, s:s}", "device", block, "kind", limit_part.name, "block", block);
    json_array_append_new(parts, part);
    return part;
}

static void add_rates(json_t *part, const struct device *device)
{
    for (size_t i = 0; i < RATES; i++) {
        int64_t rate = disk_limits__rate(device, rates[i].key, rates[i].operations);
        if (rate > 0 && json_object_get(part, rates[i].v2) == NULL) {
            json_object_set_new(part, rates[i].v2, json_array());
        }
        if (rate > 0) {
            json_array_append_new(json_object_get(part, rates[i].v2), json_integer(rate));
        }
    }
}

static void average_rates(json_t *part)
{
    for (size_t i = 0; i < RATES; i++) {
        const json_t *list = json_object_get(part, rates[i].v2), *rate = NULL;
        json_int_t sum = 0, count = (json_int_t)json_array_size(list);
        size_t k = 0;
        json_array_foreach(list, k, rate)
        {
            sum += json_integer_value(rate) / count;
        }
        if (count > 0) {
            json_object_set_new(part, rates[i].v2, json_integer(sum));
        }
    }
}

int disk_limits__describe(struct device_view *view, struct error *err)
{
    json_t *limits = json_array(), *part = NULL;
    size_t i = 0;
    int status = STATUS_OK;
    for (i = 0; i < view->count && status == STATUS_OK; i++) {
        const struct device *device = &view->devices[i];
        const char *source = NULL;
        status = disk_limits__apply_to(device) ? find_source(view, device, &source, err) : STATUS_OK;
        if (status != STATUS_OK || source == NULL) {
            continue;
        }
        json_t *blocks = block_devices_of(source);
        if (json_array_size(blocks) == 0) {
            status = error_set(
                err, STATUS_FAILED_PRECONDITION,
                "Failed to start device \"%s\": its files are on no block device of this host, so that they cannot be "
                "limited",
                device->name);
        }
        for (size_t k = 0; k < json_array_size(blocks); k++) {
            add_rates(find_or_add_part(limits, json_string_value(json_array_get(blocks, k))), device);
        }
        json_decref(blocks);
    }
    json_array_foreach(limits, i, part)
    {
        average_rates(part);
    }
    json_array_extend(view->parts, limits);
    json_decref(limits);
    return status;
}

/* ---- parts ---- */

/* Returns the values for the cgroup files. If `given` is false, they remove the limits. */
static json_t *cgroup_values(const struct host *host, const json_t *part, bool given)
{
    json_t *values = json_array();
    struct buf all = {0};
    buf_printf(&all, "%s", part_text(part, "block"));
    for (size_t i = 0; i < RATES; i++) {
        const json_int_t rate = given ? json_integer_value(json_object_get(part, rates[i].v2)) : 0;
        if (host->kernel.cgroup2) {
            buf_printf(&all, rate > 0 ? " %s=%lld" : " %s=max", rates[i].v2, (long long)rate);
        } else if (json_object_get(part, rates[i].v2) != NULL) {
            json_array_append_new(values,
                                  json_pack("{s:s, s:o}", "file", rates[i].v1, "value",
                                            json_sprintf("%s %lld", part_text(part, "block"), (long long)rate)));
        }
    }
    if (host->kernel.cgroup2) {
        json_array_append_new(values, json_pack("{s:s, s:s}", "file", "io.max", "value", all.data));
    }
    buf_free(&all);
    return values;
}

static int set_limits(const struct part_owner *owner, const json_t *part, bool given, struct error *err)
{
    json_t *values = cgroup_values(owner->host, part, given);
    const int status = instances__runtime(owner->host, owner->key)->set_limits(owner->host, owner->key, values, err);
    json_decref(values);
    return status;
}

static int detach_limits(const struct part_owner *owner, const json_t *part, struct error *err)
{
    return set_limits(owner, part, false, err);
}

static int attach_limits(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const int status = set_limits(owner, part, true, err);
    if (status != STATUS_OK) {
        detach_limits(owner, part, ERROR_IGNORED); /* some of the files may have been written */
    }
    return status;
}

const struct part_kind limit_part = {.name = "limit", .attach = attach_limits, .detach = detach_limits};
