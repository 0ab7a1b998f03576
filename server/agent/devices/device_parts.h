/* Between the files that give a container its devices: devices.c (which parts it is to have), device_parts.c (from one list of parts
 * to another), device_record.c (what is remembered) and device_life.c (its start, its end, and the daemon's). Other files use
 * devices.h. */
#ifndef COVEY_SERVER_HOST_DEVICE_PARTS_H
#define COVEY_SERVER_HOST_DEVICE_PARTS_H

#include "devices.h"
#include "server/agent/system/specs.h"
#include <jansson.h>

/* ---- device_parts.c ---- */
const struct part_kind *parts__kind(const json_t *part); /* NULL: of a later version */
bool parts__have(const json_t *parts, const json_t *part);
/* Whether a part of the list `from` is left alone by a change to the list `to`. */
bool parts__stays(const json_t *part, const json_t *from, const json_t *to);
/* `present` tells at each moment what the container has; after an error some of it may have changed. Parts of the
 * list `started` (may be NULL) that it loses are marked there as "released". */
int parts__go_to(const struct part_owner *owner, json_t *started, json_t *present, const json_t *wanted,
                 struct error *err);
/* Marks the part in `started`, if it is there: "released" then holds it as it was. `successor`: what it became in
 * place, else NULL. */
void parts__release(const struct part_owner *owner, json_t *started, const json_t *part, const json_t *successor);
/* All of `wanted`, or what it had. The record's "now" follows, and is the caller's to write. */
int parts__change(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err);

/* ---- device_record.c. {"started", "now": parts, "pid", "ids", "waiting": {device: options}}; "next": parts, while a change is under
 * way ---- */
json_t *device_record__read(const struct host *host, const char *key); /* NULL: there is none */
int device_record__write(const struct host *host, const char *key, const json_t *record, struct error *err);
void device_record__remove(const struct host *host, const char *key);
/* Devices that may come and go by themselves, with their options. */
json_t *device_record__waiting(const struct device_view *view);
/* Looks out for those from now on. */
void device_record__watch(struct host *host, const char *key, const json_t *record);

#endif
