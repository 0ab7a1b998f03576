/* The options of a bridged or OVN NIC that work only in an application, because covey configures its interfaces. Other
 * instances configure theirs themselves. Pure. */
#ifndef COVEY_SERVER_MODEL_DEVICES_APPLICATION_NICS_H
#define COVEY_SERVER_MODEL_DEVICES_APPLICATION_NICS_H

#include "server/model/device_rules.h"

/* Returns the first such option of a device, or NULL: a gateway, or an address with a prefix length. */
const char *nic_application_option(const struct device *device);

#endif
