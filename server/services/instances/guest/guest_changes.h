/* What a change of an instance means for its guest: events, the socket, cloud-init. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_GUEST_GUEST_CHANGES_H
#define COVEY_SERVER_SERVICES_INSTANCES_GUEST_GUEST_CHANGES_H

#include "server/core/base/settings.h"
#include <jansson.h>

/* These emit the differences between two expanded configurations: of the `user.*` keys; the removed, updated and added
 * devices. Call them in the transaction of the change, so that the events are delivered whenever it is committed. */
void guest_emit_keys(const char *project, const char *instance, const struct settings *old, const struct settings *now);
void guest_emit_devices(const char *project, const char *instance, const struct device_set *before,
                        const struct device_set *after);

/* The size of a text in an event, where JSON escapes it. */
size_t guest_text_bytes(const char *text);
/* Estimates the size of both kinds of events for one guest. */
size_t guest_events_bytes(const struct spec *before, const struct spec *after);

/* Returns a new object with the device's options. */
json_t *guest_device_to_json(const struct device_settings *device);
/* Adds the devices of an object that has such values, by their names. Skips null values. */
void guest_devices_from_json(struct device_set *out, json_t *devices, struct arena *arena);

/* Adds or removes the guest socket of a running container to match its configuration. A failure is logged, and the next
 * start repairs it. */
void guest_follow_socket(const char *project, const char *instance);

/* guest_id.c: cloud-init's instance ID, and whether a change requires cloud-init to run again. */
#define GUEST_ID_KEY "volatile.cloud-init.instance-id"
void guest_renew_id(struct settings *own, struct arena *arena);
bool guest_begins_anew(const struct spec *before, const struct spec *after);

#endif
