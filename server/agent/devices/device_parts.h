/* Shared by the files that manage lists of parts. Other files use devices.h. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICE_PARTS_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICE_PARTS_H

#include "devices.h"
#include "item_failures.h"
#include "server/agent/system/specs.h"
#include <jansson.h>

/* ---- devices.c ---- */
/* Describes the devices of a running instance. One that fails is listed, and keeps its present parts. */
void devices__describe_each(struct device_view *view, struct item_failures *failures);
/* `options` maps the names of devices to their options, and must outlive the result. */
struct device *devices__from_options(const json_t *options, struct arena *arena, size_t *count);
void devices__free_keys(struct device_view *view);

/* ---- device_parts.c ---- */
bool parts__have_device(const json_t *parts, const char *device);
bool parts__have(const json_t *parts, const json_t *part);
/* Whether a part of the list `from` is left alone by a change to the list `to`. */
bool parts__stays(const json_t *part, const json_t *from, const json_t *to);
/* Attaches and detaches parts until `present` equals `wanted`. `present` always lists what the container has, also
 * after an error. Detached parts are marked as "released" in `started`, which may be NULL. */
int parts__go_to(const struct part_owner *owner, json_t *started, json_t *present, const json_t *wanted,
                 struct error *err);
/* Marks the part in `started`, if it is there; "released" then holds the original. `successor` is the part that it
 * became in place, or NULL. */
void parts__release(const struct part_owner *owner, json_t *started, const json_t *part, const json_t *successor);
/* Changes to `wanted` completely, or rolls back. Updates the record's "now"; the caller writes the record. */
int parts__change(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err);

/* ---- device_record.c ----
 * A record has the lists of parts "started" and "now", "pid", "ids", and "waiting", which maps devices to their
 * options. During a change it also has the list "next". It has the flag "starting" until the parts that liblxc does
 * not provide have been attached, or devices__restore() has tried that. "missing" lists the parts that the container
 * should have but could not get, and "rescan_error" says why it lacks a hotplug device. "options" maps all devices
 * to the options that are in effect, and "failures" has the attempts to change them (device_steps.h). */
json_t *device_record__read(const struct host *host, const char *key); /* NULL if missing or unreadable */
int device_record__write(const struct host *host, const char *key, const json_t *record, struct error *err);
void device_record__remove(const struct host *host, const char *key);
/* Returns all devices with their options. */
json_t *device_record__options(const struct device_view *view);
/* Returns the hotplug devices with their options. */
json_t *device_record__waiting(const struct device_view *view);
/* Adds the parts of `wanted` that are not in "now" to "missing". */
void device_record__note_missing(json_t *record, const json_t *wanted);
/* Starts watching for the record's hotplug devices. */
void device_record__watch(struct host *host, const char *key, const json_t *record);

#endif
