/* Which fields of a list's objects a filter can name, and which of them take only valid patterns. Pure. */
#ifndef COVEY_SERVER_CORE_BASE_FILTER_FIELDS_H
#define COVEY_SERVER_CORE_BASE_FILTER_FIELDS_H

#include "proto/rpc/codec.h"

/* Refuses a clause whose result would be wrong for objects of this type. `pattern_fault` says why the clause's value is
 * not a regular expression, or is NULL. A path that the type lacks is accepted, because clients of LXD and Incus also
 * name fields that only those servers have. */
int filter_field_check(const ProtobufCMessageDescriptor *type, const char *path, const char *pattern_fault,
                       struct error *err);

#endif
