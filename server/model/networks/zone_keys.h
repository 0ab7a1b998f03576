/* The names and configuration keys of DNS zones. Pure. */
#ifndef COVEY_SERVER_MODEL_ZONE_KEYS_H
#define COVEY_SERVER_MODEL_ZONE_KEYS_H

#include "server/model/keys/key_table.h"
#include "server/model/syntax.h"

enum { ZONE_KEYS_MAX = 256 };

extern const struct key_table zone_keys;

/* Whether `name` is `domain` or one of its subdomains, whatever the case. */
bool domain_contains(const char *domain, const char *name);

int zone_name_check(const char *name, struct error *err);
/* The name of a record is "@" or is relative to the zone. Its first label may be "*". */
int zone_record_name_check(const char *zone, const char *name, struct error *err);
/* The error never has the value, which may be a TSIG key. */
int zone_key_check(const char *zone, const char *key, const char *value, struct error *err);
/* AF_INET or AF_INET6 for a reverse zone, and 0 for a forward zone. */
int zone_reverse_family(const char *name);

#endif
