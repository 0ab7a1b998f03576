/* See application_nics.h. */
#include "application_nics.h"

#include "proto/core/core.h"

#include <stdcountof.h>
#include <string.h>

const char *nic_application_option(const struct device *device)
{
    static const char *const keys[][2] = {{"ipv4.gateway", "ipv4.address"}, {"ipv6.gateway", "ipv6.address"}};
    const char *nictype = device_get(device, "nictype");
    if (!str_eq(device_get(device, "type"), "nic") || (nictype != NULL && !str_eq(nictype, "bridged"))) {
        return NULL;
    }
    for (size_t i = 0; i < countof(keys); i++) {
        const char *address = device_get(device, keys[i][1]);
        if (device_get(device, keys[i][0]) != NULL) {
            return keys[i][0];
        }
        if (address != NULL && strchr(address, '/') != NULL) {
            return keys[i][1];
        }
    }
    return NULL;
}
