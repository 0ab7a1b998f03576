/* Which options each type of device knows, and what their values must be. Pure; for device_rules.c. */
#ifndef COVEY_SERVER_HOST_DEVICE_OPTIONS_H
#define COVEY_SERVER_HOST_DEVICE_OPTIONS_H

#include <stdbool.h>

typedef bool (*value_check)(const char *value);

struct option_rule {
    const char *key;
    value_check check; /* NULL: any text */
    bool supported;    /* by this version's agent */
};

/* Without options it is known by name only: nothing about it is checked, nothing is started. */
struct type_rule {
    const char *type;
    const struct option_rule *options; /* ends with a NULL key */
    bool supported;
};

const struct type_rule *device_type_find(const char *name); /* NULL: there is none */
const struct option_rule *device_option_find(const struct type_rule *type, const char *key);
bool device_is_mac(const char *value); /* six pairs of hexadecimal digits with colons */
bool device_option_is_off(const struct option_rule *rule, const char *value); /* a switch, and off */
const char *device_value_wanted(const struct option_rule *rule); /* "it must be …", for a value that it refuses */

#endif
