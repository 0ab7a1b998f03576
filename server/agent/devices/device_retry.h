/* Changes of devices that stay stored if they fail, and that the leader then repeats. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICE_RETRY_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICE_RETRY_H

#include "devices.h"

/* Like devices__apply(), but repetitions of a failing change soon stop interrupting the instance's other devices. */
int devices__apply_stored(const struct host_job *job, const InstanceSpec *spec, struct arena *arena,
                          Covey__Internal__V1__InstanceKeys **out, struct error *err);

#endif
