/* The device types and their options. device_rules.h has the rules between options and between devices. Pure. */
#ifndef COVEY_SERVER_MODEL_DEVICE_OPTIONS_H
#define COVEY_SERVER_MODEL_DEVICE_OPTIONS_H

#include "server/model/keys/key_table.h"
#include "server/model/syntax.h"

struct device_type {
    const char *name;
    const struct key_table *options;
};

/* unix_options is for unix-char and unix-block; hotplug_options is for unix-hotplug and usb. */
extern const struct key_table disk_options, nic_options, proxy_options, unix_options, hotplug_options, gpu_options,
    infiniband_options, pci_options, tpm_options;

const struct device_type *device_type_find(const char *name); /* NULL for an unknown type */
int device_type_hint(struct error *err);                      /* lists the types as the choices */
const struct device_type *device_type_at(size_t index);       /* NULL after the last */
/* Validates one option. What is well-formed but not implemented passes; device_supported() refuses it. */
int device_option_check(const struct key_table *options, const char *name, const char *value, struct error *err);

#endif
