/* The OVF environment: the document from which an appliance reads its first settings (DMTF DSP0243, "OVF environment").
 * Its properties are keys of the instance. Pure. */
#ifndef COVEY_SERVER_MODEL_OVF_ENVIRONMENT_H
#define COVEY_SERVER_MODEL_OVF_ENVIRONMENT_H

#include "proto/core/core.h"
#include "server/model/device_rules.h"

#define DEVICE_OVF "ovf:environment"    /* source of a disk: a generated CD with that document */
#define OVF_PROPERTY_PREFIX "user.ovf." /* precedes the key of a property */
/* Lists the properties that the appliance has declared, separated by spaces. The guest also gets the unset ones. */
#define OVF_DECLARED_KEY "user.ovf-properties"
#define OVF_KEY_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-:/"

/* Appends the document for a machine with this name and these keys. Fails for a value that XML cannot hold. */
int ovf_environment_write(const char *name, const struct device_option *config, size_t count, struct buf *out,
                          struct error *err);

#endif
