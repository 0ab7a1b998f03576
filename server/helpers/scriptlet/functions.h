/* The entry function of a placement scriptlet and the functions that it may call. The daemon and the child share this
 * table. */
#ifndef COVEY_SERVER_SCRIPTLET_FUNCTIONS_H
#define COVEY_SERVER_SCRIPTLET_FUNCTIONS_H

#include <stddef.h>

#define SCRIPTLET_ENTRY "instance_placement" /* the function's name, and the file name in error positions */

enum { ENTRY_PARAMETERS = 2, FUNCTION_PARAMETERS_MAX = 3, SCRIPTLET_SOURCE_BYTES_MAX = 64 << 10 };

extern const char *const scriptlet_entry_parameters[ENTRY_PARAMETERS];

enum scriptlet_function {
    SET_TARGET,
    SET_CLUSTER_MEMBER_TARGET,
    GET_CLUSTER_MEMBER_RESOURCES,
    GET_CLUSTER_MEMBER_STATE,
    GET_INSTANCE_RESOURCES,
    GET_INSTANCES,
    GET_INSTANCES_COUNT,
    GET_CLUSTER_MEMBERS,
    GET_PROJECT,
    SCRIPTLET_FUNCTIONS
};

struct scriptlet_parameter {
    const char *name; /* NULL after the last one */
    const char *type; /* "string" or "bool" */
    bool optional;
};

struct scriptlet_signature {
    const char *name;
    struct scriptlet_parameter parameters[FUNCTION_PARAMETERS_MAX + 1];
};

extern const struct scriptlet_signature scriptlet_functions[SCRIPTLET_FUNCTIONS];

#endif
