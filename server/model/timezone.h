/* Time zones of the IANA database, read from its compiled files (RFC 8536). The C library knows one zone per process
 * and changes it through the environment, which is not safe beside other threads. Thread: any; a loaded zone is
 * immutable. */
#ifndef COVEY_SERVER_MODEL_TIMEZONE_H
#define COVEY_SERVER_MODEL_TIMEZONE_H

#include "proto/core/error.h"
#include <stdint.h>

enum { TIMEZONE_NAME_BYTES_MAX = 64, TIMEZONE_ABBREVIATION_BYTES = 16 };

struct zone;

struct zone_offset {
    int64_t east_s; /* local time minus UTC */
    char abbreviation[TIMEZONE_ABBREVIATION_BYTES];
};

/* `name` is an IANA name such as "Europe/Berlin", or "host" for the zone of this process (TZ or /etc/localtime). "UTC"
 * needs no database. INVALID_ARGUMENT with the reason for any other name. Reads a file. */
int timezone_load(const char *name, struct zone **out, struct error *err);
void timezone_free(struct zone *zone); /* accepts NULL */
/* Whether timezone_load() accepts the name. */
int timezone_check(const char *name, struct error *err);
/* The offset in force at a time. A NULL zone is UTC. */
struct zone_offset timezone_offset(const struct zone *zone, int64_t unix_s);

#endif
