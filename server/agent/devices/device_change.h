/* Gives a running instance the devices of a new configuration. Blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICE_CHANGE_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICE_CHANGE_H

#include "covey/internal/v1/change.pb-c.h"
#include "devices.h"
#include "item_failures.h"

struct device_change {
    const InstanceSpec *spec;
    /* A user waits for these devices, or for all if `requested` is NULL. They change together with the devices that
     * depend on them, or not at all. Every other device is changed on its own. */
    bool has_request;
    const Covey__Internal__V1__ChangedItems *requested;
    struct arena *arena;

    /* The results. */
    Covey__Internal__V1__InstanceKeys *keys; /* that the host has chosen; NULL if the instance is not running */
    struct item_failures failures;           /* of devices that keep what they had */
    const char *refused;                     /* after an error: the device that has caused it, or NULL */
};

/* Fails if the request has failed, or if no device could be examined. */
int devices__apply(const struct host_job *job, struct device_change *change, struct error *err);

#endif
