/* Finds in the API definition which fields of a request identify its object. Pure. */
#ifndef COVEY_SERVER_CORE_AUDIT_IDENTIFIERS_H
#define COVEY_SERVER_CORE_AUDIT_IDENTIFIERS_H

#include "proto/rpc/registry.h"

struct audit_identifiers {
    const char *created; /* the field that names a new object below the method's path, or NULL */
    const char **others; /* further identifying fields, which are not in that path */
    size_t other_count;
    bool whole_body; /* nothing else identifies the objects, and the request has neither secrets nor configuration */
};

/* A text field identifies an object if a recorded method of the same service has it in its URL: in the path, or as a
 * parameter of a request without a body. The result lives in the arena. */
struct audit_identifiers audit__find_identifiers(const struct method *method,
                                                 bool (*is_recorded)(const struct method *), struct arena *arena);

#endif
