/* The hardware of this host as JSON of covey.v1.Resources, read from /sys and /proc when asked. Any thread; a new object. */
#ifndef COVEY_SERVER_HOST_RESOURCES_H
#define COVEY_SERVER_HOST_RESOURCES_H

#include <jansson.h>
#include <stdint.h>

json_t *host_resources(const char *root); /* root: as in sysfs.h */
/* Returns count * unit, or 0 (unknown) if the kernel's numbers are negative or impossibly large. */
int64_t resources__bytes(int64_t count, int64_t unit);

/* resources_devices.c */
json_t *resources__gpu(const char *root);
json_t *resources__network(const char *root);
json_t *resources__storage(const char *root);
json_t *resources__usb(const char *root);
json_t *resources__pci(const char *root);
json_t *resources__serial(const char *root);

#endif
