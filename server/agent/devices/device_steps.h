/* Changes the parts of a running instance device by device, so that one device which fails holds up no other. Each
 * device gets all its new parts or keeps its former ones. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICE_STEPS_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICE_STEPS_H

#include "devices.h"
#include "item_failures.h"

struct device_steps {
    const struct part_owner *owner;
    json_t *record;        /* which the caller writes afterwards, after a failure too */
    json_t *wanted;        /* the parts of all devices; attached ones get their resolved paths */
    const json_t *options; /* of the wanted devices, as from device_record__options() */
    const char *root;      /* of a container, in which the paths of new mounts are resolved; or NULL */
    struct arena *arena;
    struct item_failures failures; /* receives the devices that keep their former parts */
};

/* A set of devices is a JSON object with their names as keys. Returns those whose parts differ; the caller frees it. */
json_t *device_steps__differing(const struct device_steps *steps);
/* Changes all of these devices, or none. */
int device_steps__together(struct device_steps *steps, const json_t *devices, struct error *err);
/* Changes as many differing devices as possible, for a change that stays stored and that the leader repeats. A failed
 * attempt has detached the parts that it replaces for a moment, so the record counts such attempts, and they end. */
void device_steps__each(struct device_steps *steps);

#endif
