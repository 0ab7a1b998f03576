/* The hardware of this host as JSON of covey.v1.Resources, read from /sys and /proc when asked. Any thread; a new object. */
#ifndef COVEY_SERVER_HOST_RESOURCES_H
#define COVEY_SERVER_HOST_RESOURCES_H

#include <jansson.h>

json_t *host_resources(const char *root); /* root: as in sysfs.h */

/* resources_devices.c */
json_t *resources__gpu(const char *root);
json_t *resources__network(const char *root);
json_t *resources__storage(const char *root);
json_t *resources__usb(const char *root);
json_t *resources__pci(const char *root);
json_t *resources__serial(const char *root);

#endif
