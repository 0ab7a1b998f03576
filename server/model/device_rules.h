/* Rules for devices of all instances (type_rules.h has the rest): pure, no I/O; controllers use them before they store, the agent before it starts.
 * Texts are those of the spec, without the prefix `Invalid devices: `, which the caller adds. Thread: any. */
#ifndef COVEY_SERVER_DEVICE_RULES_H
#define COVEY_SERVER_DEVICE_RULES_H

#include "proto/core/error.h"
#include "proto/core/size.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct device_option {
    const char *key, *value;
};
struct device { /* borrowed */
    const char *name;
    const struct device_option *options;
    size_t option_count;
};

enum { DEVICE_NAME_MAX = 64, DEVICE_OPTIONS_MAX = 64, DEVICES_MAX = 128, DEVICE_VALUE_MAX = 4096 };

#define DEVICE_TMPFS "tmpfs:" /* source of a disk: memory */
#define DEVICE_CLOUD_INIT "cloud-init:config" /* source of a disk: a generated CD with cloud-init's data */
#define DEVICE_AGENT "agent:config" /* source of a disk: a generated CD with the guest agent */
/* Whether this source of a disk is one of those CDs. Accepts NULL. */
bool device_source_is_generated(const char *source);

/* The value, or NULL. An empty value counts as absent. */
const char *device_get(const struct device *device, const char *key);
/* One device by itself: type, options, values. `Invalid device type x`, `Device validation failed for "NAME": <why>`. */
int device_check(const struct device *device, struct error *err);
/* A device's name as part of a file's: slashes, and bytes of `special`, as %XX. The caller's. */
char *device_file_name(const char *name, const char *special);
/* A complete (expanded) set: each by itself, then names, equal disk paths, equal NIC names; with need_root exactly one root disk
 * (`Failed getting root disk: No root device could be found`). */
int devices_check(const struct device *devices, size_t count, bool need_root, struct error *err);
/* The root disk (type disk, path "/", no source), NULL if none. */
const struct device *devices_root(const struct device *devices, size_t count);
/* What this version can start: `Device validation failed for "NAME": not implemented: …`. Supposes device_check. */
int device_supported(const struct device *device, struct error *err);
/* What older versions took though it cannot work: refused in devices that are new or changed (device_changes.c). Supposes device_check. */
int device_check_new(const struct device *device, struct error *err);

/* Sets `Device validation failed for "NAME": …`; `fmt` takes the one string `a`. */
int device__invalid(const struct device *device, struct error *err, const char *fmt, const char *a);

bool vlan_valid(const char *value); /* 1 to 4094 */

/* "10Mbit", "1Gibit", "64000": bits in a second; -1 if invalid. */
int rate_parse(const char *text, int64_t *bits);
/* Of a disk: "10MB" or "300iops", in a second; the other is 0, and 0 is no limit. -1 if invalid. */
struct io_rate {
    int64_t bytes, operations;
};
int io_rate_parse(const char *text, struct io_rate *out);
/* "2" or "0-3,5": *count > 0 for a number of CPUs, else 0 and a set. `Invalid CPU limit syntax`. */
int cpu_limit_parse(const char *text, int64_t *count, struct error *err);

#endif
